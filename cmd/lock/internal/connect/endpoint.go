package connect

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/internal/loopback"
)

const defaultAddress = "localhost:6379"

// An Endpoint is a parsed URL. Exactly one of Single, Cluster and Sentinel is set.
type Endpoint struct {
	Single   *redis.Options
	Cluster  *redis.ClusterOptions
	Sentinel *redis.FailoverOptions

	implicit          bool                   // no URL was given
	sentinelHandshake *redis.FailoverOptions // Sentinel with longer timeouts: see allowFailover
}

// urlTexts returns the URLs as they were typed, or the default address.
func (c *Config) urlTexts() []string {
	if len(c.urls) > 0 {
		return c.urls
	}
	return []string{cmp.Or(os.Getenv("REDIS_URL"), defaultAddress)}
}

// urlSource names the setting from which the i-th of urlTexts comes.
func (c *Config) urlSource(i int) string {
	switch len(c.urls) {
	case 0:
		return "REDIS_URL"
	case 1:
		return "--url"
	default:
		return fmt.Sprintf("the --url of node %d", i)
	}
}

// Endpoints parses --url or REDIS_URL. Several endpoints form a Redlock.
func (c *Config) Endpoints() (all []Endpoint, err error) {
	if len(c.urls) == 2 {
		return nil, exit.Usagef("a Redlock needs at least three nodes; %s", OneURLHint)
	}
	for i, text := range c.urlTexts() {
		invalid := func(cause string) error {
			return exit.Usagef("invalid URL in %s: %s", c.urlSource(i), cause)
		}
		u, ok := parseURL(text)
		if !ok {
			return nil, invalid(explainText(text))
		}
		if c.Cluster && hasDatabase(u) {
			return nil, invalid(ClusterDatabaseHint)
		}
		if u.Scheme == "redis" && c.TLS != (TLS{}) {
			u.Scheme = "rediss"
		}
		e, err := newEndpoint(u, c.Cluster)
		if err != nil {
			return nil, invalid(explainRejected(*u, text, c.Cluster))
		}
		if err := c.TLS.apply(e.tlsConfig()); err != nil {
			return nil, err
		}
		e.allowFailover(c.TTL)
		e.implicit = len(c.urls) == 0 && os.Getenv("REDIS_URL") == ""
		all = append(all, e)
	}
	return all, nil
}

var urlPattern = regexp.MustCompile(`(?i)^rediss?://`)

// LooksLikeURL reports whether word may be a URL that was passed without --url.
func LooksLikeURL(word string) bool { return urlPattern.MatchString(word) }

var hostPattern = regexp.MustCompile(`^([\pL\w.-]*|\[.*\])(:\d*)?$`)

func trimURL(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

func parseURL(text string) (u *url.URL, ok bool) {
	text = trimURL(text)
	bare := !strings.Contains(text, "://") && !strings.HasPrefix(text, "unix:/")
	if bare {
		text = "redis://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Opaque != "" || !hostPattern.MatchString(u.Host) || (bare && u.Port() == "") {
		return nil, false
	}
	if strings.Contains(u.Fragment, "@") || (strings.Contains(text, "#") && u.RawQuery != "") {
		return nil, false // the # may be part of a password
	}
	if u.Scheme != "unix" && strings.Contains(u.Path, "@") {
		return nil, false
	}
	if _, err := strconv.ParseUint(cmp.Or(u.Port(), "0"), 10, 16); err != nil {
		return nil, false
	}
	if _, err := url.ParseQuery(u.RawQuery); err != nil { // go-redis would drop the option
		return nil, false
	}
	return u, true
}

// hasDatabase reports whether u has a database number other than 0. go-redis ignores the
// path of a cluster's URL, so URLs that differ only in that number would share their locks.
func hasDatabase(u *url.URL) bool {
	const nonzero = "123456789"
	return strings.ContainsAny(u.Query().Get("db"), nonzero) ||
		(u.Scheme != "unix" && strings.ContainsAny(u.Path, nonzero))
}

func newEndpoint(u *url.URL, cluster bool) (e Endpoint, err error) {
	switch {
	case cluster:
		e.Cluster, err = redis.ParseClusterURL(u.String())
	case u.Query().Get("master_name") != "":
		e.Sentinel, err = redis.ParseFailoverURL(u.String())
		if err == nil && (e.Sentinel.RouteByLatency || e.Sentinel.RouteRandomly) {
			err = errors.ErrUnsupported // NewFailoverClient would panic
		}
	default:
		e.Single, err = redis.ParseURL(u.String())
	}
	return e, err
}

func (e Endpoint) tlsConfig() *tls.Config {
	switch {
	case e.Cluster != nil:
		return e.Cluster.TLSConfig
	case e.Sentinel != nil:
		return e.Sentinel.TLSConfig
	default:
		return e.Single.TLSConfig
	}
}

// client returns a new client. It does no I/O.
func (e Endpoint) client() redis.UniversalClient {
	switch {
	case e.Cluster != nil:
		o := *e.Cluster
		o.ContextTimeoutEnabled = true
		return redis.NewClusterClient(&o)
	case e.Sentinel != nil:
		c := redis.NewFailoverClient(new(*e.Sentinel))
		loopback.SetSentinels(c, e.Sentinel.SentinelAddrs)
		return c
	default:
		return redis.NewClient(new(*e.Single))
	}
}
