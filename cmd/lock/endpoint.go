package main

import (
	"cmp"
	"crypto/tls"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
)

// endpoint is a parsed URL. Exactly one of its fields is set.
type endpoint struct {
	single   *redis.Options
	cluster  *redis.ClusterOptions
	sentinel *redis.FailoverOptions
}

// endpoints parses --url or REDIS_URL. Several endpoints form a Redlock.
func (o *options) endpoints() (all []endpoint, err error) {
	urls := o.urls
	switch len(urls) {
	case 0:
		urls = []string{cmp.Or(os.Getenv("REDIS_URL"), "localhost:6379")}
	case 2:
		return nil, usagef("a Redlock needs at least three nodes")
	}
	for _, text := range urls {
		u, err := parseURL(text)
		if err != nil {
			return nil, err
		}
		if u.Scheme == "redis" && o.tls != (tlsOptions{}) {
			u.Scheme = "rediss"
		}
		e, err := newEndpoint(u, o.cluster)
		if err != nil {
			return nil, explainURL(*u, o.cluster)
		}
		if err := o.tls.apply(e.tlsConfig()); err != nil {
			return nil, err
		}
		e.allowFailover(o.ttl)
		all = append(all, e)
	}
	return all, nil
}

const encodeHint = "percent-encode special characters in a password " +
	"(/ as %2F, # as %23, ? as %3F, & as %26, % as %25)"

// errURL replaces the errors of net/url and go-redis. They quote parts of the
// URL, and any part of a malformed URL may belong to the password.
var errURL = usagef("invalid URL: use HOST:PORT or redis://HOST:PORT/DB, and %s", encodeHint)

var hostPattern = regexp.MustCompile(`^([\pL\w.-]*|\[.*\])(:\d*)?$`)

func parseURL(text string) (*url.URL, error) {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	bare := !strings.Contains(text, "://") && !strings.HasPrefix(text, "unix:/")
	if bare {
		text = "redis://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Opaque != "" || !hostPattern.MatchString(u.Host) || (bare && u.Port() == "") {
		return nil, errURL
	}
	if strings.Contains(u.Fragment, "@") || (strings.Contains(text, "#") && u.RawQuery != "") {
		return nil, errURL // the # may be part of a password
	}
	if u.Scheme != "unix" && strings.Contains(u.Path, "@") {
		return nil, errURL
	}
	if _, err := strconv.ParseUint(cmp.Or(u.Port(), "0"), 10, 16); err != nil {
		return nil, errURL
	}
	if _, err := url.ParseQuery(u.RawQuery); err != nil { // go-redis would drop the option
		return nil, errURL
	}
	return u, nil
}

func newEndpoint(u *url.URL, cluster bool) (e endpoint, err error) {
	switch {
	case cluster:
		e.cluster, err = redis.ParseClusterURL(u.String())
	case u.Query().Get("master_name") != "":
		e.sentinel, err = redis.ParseFailoverURL(u.String())
		if err == nil && (e.sentinel.RouteByLatency || e.sentinel.RouteRandomly) {
			err = errURL // NewFailoverClient would panic
		}
	default:
		e.single, err = redis.ParseURL(u.String())
	}
	return e, err
}

// explainURL finds the query option for which go-redis rejected u. It gives the
// position instead of the name if the option may be the rest of a password.
func explainURL(u url.URL, cluster bool) error {
	query, base := u.RawQuery, ""
	if !cluster && u.Query().Get("master_name") != "" {
		base = "master_name=m&"
	}
	rejects := func(option string) bool {
		u.RawQuery = base + option
		_, err := newEndpoint(&u, cluster)
		return err != nil
	}
	if rejects("") {
		return errURL
	}
	secret := strings.Contains(query, "@")
	for i, option := range strings.Split(query, "&") {
		name, _, hasValue := strings.Cut(option, "=")
		switch {
		case !rejects(option):
			secret = secret || name == "password"
		case secret || !hasValue:
			return usagef("option %d after the URL's ? is unknown or invalid; %s", i+1, encodeHint)
		default:
			return usagef("the URL's option %q is unknown or invalid", name)
		}
	}
	return errURL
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
		return redis.NewFailoverClient(new(*e.sentinel))
	default:
		return redis.NewClient(new(*e.single))
	}
}
