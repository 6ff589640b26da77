package main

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

	"github.com/lock/lock/internal/loopback"
)

const defaultAddress = "localhost:6379"

// endpoint is a parsed URL. Exactly one of single, cluster and sentinel is set.
type endpoint struct {
	single   *redis.Options
	cluster  *redis.ClusterOptions
	sentinel *redis.FailoverOptions
	implicit bool // no URL was given

	sentinelHandshake *redis.FailoverOptions // sentinel with longer timeouts: see allowFailover
}

// urlTexts returns the URLs as they were typed, or the default address.
func (o *options) urlTexts() []string {
	if len(o.urls) > 0 {
		return o.urls
	}
	return []string{cmp.Or(os.Getenv("REDIS_URL"), defaultAddress)}
}

// urlSource names the setting from which the i-th of urlTexts comes.
func (o *options) urlSource(i int) string {
	switch len(o.urls) {
	case 0:
		return "REDIS_URL"
	case 1:
		return "--url"
	default:
		return fmt.Sprintf("the --url of node %d", i)
	}
}

// endpoints parses --url or REDIS_URL. Several endpoints form a Redlock.
func (o *options) endpoints() (all []endpoint, err error) {
	if len(o.urls) == 2 {
		return nil, usagef("a Redlock needs at least three nodes; %s", oneURLHint)
	}
	for i, text := range o.urlTexts() {
		invalid := func(cause string) error {
			return usagef("invalid URL in %s: %s", o.urlSource(i), cause)
		}
		u, ok := parseURL(text)
		if !ok {
			return nil, invalid(explainText(text))
		}
		if o.cluster && hasDatabase(u) {
			return nil, invalid(clusterDatabaseHint)
		}
		if u.Scheme == "redis" && o.tls != (tlsOptions{}) {
			u.Scheme = "rediss"
		}
		e, err := newEndpoint(u, o.cluster)
		if err != nil {
			return nil, invalid(explainRejected(*u, text, o.cluster))
		}
		if err := o.tls.apply(e.tlsConfig()); err != nil {
			return nil, err
		}
		e.allowFailover(o.ttl)
		e.implicit = len(o.urls) == 0 && os.Getenv("REDIS_URL") == ""
		all = append(all, e)
	}
	return all, nil
}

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

func newEndpoint(u *url.URL, cluster bool) (e endpoint, err error) {
	switch {
	case cluster:
		e.cluster, err = redis.ParseClusterURL(u.String())
	case u.Query().Get("master_name") != "":
		e.sentinel, err = redis.ParseFailoverURL(u.String())
		if err == nil && (e.sentinel.RouteByLatency || e.sentinel.RouteRandomly) {
			err = errors.ErrUnsupported // NewFailoverClient would panic
		}
	default:
		e.single, err = redis.ParseURL(u.String())
	}
	return e, err
}

func (e endpoint) tlsConfig() *tls.Config {
	switch {
	case e.cluster != nil:
		return e.cluster.TLSConfig
	case e.sentinel != nil:
		return e.sentinel.TLSConfig
	default:
		return e.single.TLSConfig
	}
}

// client returns a new client. It does no I/O.
func (e endpoint) client() redis.UniversalClient {
	switch {
	case e.cluster != nil:
		o := *e.cluster
		o.ContextTimeoutEnabled = true
		return redis.NewClusterClient(&o)
	case e.sentinel != nil:
		c := redis.NewFailoverClient(new(*e.sentinel))
		loopback.SetSentinels(c, e.sentinel.SentinelAddrs)
		return c
	default:
		return redis.NewClient(new(*e.single))
	}
}
