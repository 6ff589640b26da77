package connect

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/exit"
)

// Mentions reports whether err contains one of texts. Many errors of go-redis
// and Redis have no type.
func Mentions(err error, texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// fromSentinel reports whether err arose before a Sentinel named the primary.
func fromSentinel(err error) bool { return Mentions(err, "all sentinels") }

// diagnose adds the likely cause to a handshake error. It returns nil for a
// reply that does not rule out locking, such as a proxy's refusal of HELLO.
func (e Endpoint) diagnose(err error) error {
	fatal := func(hint string) error { return exit.Errorf(exit.Unreachable, "%s: %v", hint, err) }
	if hint := tlsHint(err); hint != "" {
		return fatal(hint)
	}
	switch {
	case Mentions(err, "NOAUTH"): // the rest of the reply is about HELLO
		return exit.Errorf(exit.Unreachable, "%s (NOAUTH)", e.missingPasswordHint(err))
	case Mentions(err, "WRONGPASS"):
		return fatal(e.wrongPasswordHint(err))
	case e.Sentinel != nil && (errors.Is(err, redis.Nil) || Mentions(err, redis.Nil.Error())):
		return unknownMaster(e.Sentinel.MasterName)
	case e.Sentinel != nil && Mentions(err, "unknown command") && Mentions(err, "sentinel"):
		return exit.Errorf(exit.Unreachable,
			"the URL has a master_name, but one of its addresses is not a Sentinel; their usual port is 26379")
	case e.Cluster != nil && Mentions(err, "cluster support disabled"):
		return fatal("the server is not a cluster node; omit --cluster")
	case e.Cluster != nil && Mentions(err, "unknown command"):
		return fatal("the server has no CLUSTER command; if it is a Sentinel or a proxy, omit --cluster")
	case IsReply(err):
		return nil
	}
	return fmt.Errorf("%s: %w", e.outageHint(err), err)
}

// IsReply reports whether err is a server's error reply.
func IsReply(err error) bool {
	_, ok := errors.AsType[redis.Error](err)
	return ok
}

// aclRefusal matches how Redis versions deny a command, also inside a script.
var aclRefusal = regexp.MustCompile(`NOPERM|ACL failure|The user executing the script`)

// IsDenied reports whether an ACL has refused a command.
func IsDenied(err error) bool { return err != nil && aclRefusal.MatchString(err.Error()) }

// tlsHint explains a failed TLS handshake, and returns "" for other errors.
func tlsHint(err error) string {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, otherHost := errors.AsType[x509.HostnameError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case otherHost:
		return "the server's certificate is for another host; check the URL or pass --sni"
	case isInvalid && invalid.Reason == x509.Expired:
		return "a certificate is not valid at this time; renew it, or check this machine's clock"
	case untrusted:
		return "cannot verify the server; check --cacert"
	case notTLS:
		return "the server does not use TLS on this port"
	case Mentions(err, "remote error: tls: protocol version"):
		return "the server accepts neither TLS 1.2 nor 1.3"
	case Mentions(err, "remote error: tls: handshake failure"):
		return "the server rejected the TLS connection; check its ciphers, and --cert and --key"
	case Mentions(err, "remote error: tls:"):
		return "the server rejected the TLS connection; check --cert and --key"
	}
	return ""
}

func (e Endpoint) missingPasswordHint(err error) string {
	switch {
	case e.Sentinel == nil:
		return "the server needs a password: use redis://:PASSWORD@HOST:PORT, with any user before the colon"
	case fromSentinel(err):
		return "the Sentinel needs its own password: use 'redis://:PASSWORD@HOST:PORT?master_name=NAME'"
	case e.Sentinel.SentinelPassword != "":
		return "the password before the @ is only for the Sentinels; for the primary, use " + sentinelForm
	default:
		return "the primary needs a password: use " + sentinelForm
	}
}

func (e Endpoint) wrongPasswordHint(err error) string {
	hint, password := "check the user and password in the URL", ""
	switch {
	case e.Single != nil:
		password = e.Single.Password
	case e.Cluster != nil:
		password = e.Cluster.Password
	case fromSentinel(err):
		hint = "the Sentinel refused the password before the @; the primary's goes in &password=PASSWORD"
		password = e.Sentinel.SentinelPassword
	default:
		hint, password = "the primary refused the URL's options username and password", e.Sentinel.Password
		if strings.Contains(password, " ") {
			return hint + "; write a + there as %2B"
		}
	}
	if variablePattern.MatchString(password) {
		return hint + "; the password may be an unexpanded variable"
	}
	return hint
}

func unknownMaster(name string) error {
	if i := strings.IndexAny(name, "?/,"); i >= 0 { // the rest may include a password
		return exit.Errorf(exit.Unreachable,
			"Sentinel does not know master_name %q...; separate options with &, and put /DB before the ?", name[:i+1])
	}
	return exit.Errorf(exit.Unreachable, "Sentinel does not know master_name %q", name)
}

// outageHint explains an error that may be temporary.
func (e Endpoint) outageHint(err error) string {
	server := "Redis"
	switch {
	case e.implicit:
		server = "Redis at the default address, as neither --url nor REDIS_URL gives one"
	case e.Sentinel != nil && fromSentinel(err):
		server = "any Sentinel"
	case e.Sentinel != nil && !errors.Is(err, context.DeadlineExceeded):
		server = "the primary that Sentinel reports"
	}
	op, _ := errors.AsType[*net.OpError](err)
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	cause := "is it hung"
	if closed {
		cause = "is it at maxclients or behind a failing proxy"
	}
	switch {
	case op != nil && op.Op == "dial":
		return "cannot reach " + server
	case Mentions(err, "cluster has no nodes"):
		return "the cluster has no slots assigned; see CLUSTER INFO"
	case Mentions(err, "can't parse", "invalid reply"):
		return "the reply is not from Redis; check the port"
	case e.tlsConfig() == nil:
		return fmt.Sprintf("no reply from %s (%s, or does it need --tls?)", server, cause)
	default:
		return fmt.Sprintf("no reply from %s (%s, is this not a TLS port, or does it need --cert?)", server, cause)
	}
}
