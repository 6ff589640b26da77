package connect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
)

func TestEndpointsNameFault(t *testing.T) {
	for cause, urls := range map[string][]string{
		"in quotes":           {`"redis://:secret@h:1"`, `'h:1'`, "“redis://h”", "\"redis://h:1\"\r", `""`},
		"stray quote":         {`redis://h:1/0"`},
		"it is empty":         {"", " \r"},
		"assignment":          {"REDIS_URL=redis://:secret@h", "=redis://h"},
		"unexpanded variable": {"$REDIS_URL", "redis://${HOST}:1", "redis://h:$PORT", "redis://:${secret}@h"},
		"more than one line":  {"redis://h:1\rOTHER=secret"},
		"comment":             {"redis://h:1/0 # production"},
		"invisible":           {"redis://h:1\u200b", "redis://h :1", "\u200bredis://h"},
		"no port":             {"secret", "cache.internal"},
		"must be a number":    {"redis://h/x", "h:1/db1", "redis://:secret@h/-1", "redis://h/0/1"},
		"must start with":     {"tcp://h:1", "http://u:secret@h"},
		"with & alone":        {"redis://h:1/0&password=secret", "h:1?master_name=m&amp;db=1"},
		"&addr=HOST:PORT&password=PASSWORD'": {
			"redis://a:1,b:1,c:1?master_name=m&password=secret", "redis://:secret@a,b/0", "a:1 b:1", "a:1;b:1",
			"redis://:secret@a:1,redis://:secret@b:1", "[::1]:1,[::2]:1", "redis+sentinel://:secret@a:1/m",
		},
		"percent-encode": {
			"redis://u:secret/x@h", "redis://:12/secret@h", "redis://:12#secret@h", "redis://:12?secret=@h",
			"redis://:a secret@h", `redis://:a,b:1"secret@h`, "redis://:%secret@h", "redis://h,password=secret",
			"h:1?master_name=m&password=a&secret=b", "h:1?master_name=m&password=a#secret",
			"h:1?master_name=m&password=%secret", "h:1?master_name=m&password=a;secret",
		},
		"an option after the ?": {
			"a:1?master_name=m&addr=b:1,c:1", "a:1?addr=b:1", "h:1?masterName=m", "h:1?master_name=", "h:1?db=one",
			"h:1?masterName=ssl", "h:1?client_name=tls&x=1",
		},
		"--cacert, --cert, --key or --insecure": {
			"rediss://:secret@h:1/0?ssl_cert_reqs=required", "rediss://h?db=1&ssl_ca_certs=/secret.pem", "h:1?ssl=True",
			"rediss://h?ssl_cert_reqs=CERT_NONE&ssl_keyfile=k&ssl_password=secret", "h:1?ssl", "h:1?tls=true",
			"h:1?master_name=m&password=secret&ssl=true",
		},
		"USER:PASSWORD@": {"h:1?password=secret", "h:1?master_name=m&password=secret&timeout=3"},
		"use HOST:PORT":  {"redis://u:secret", "redis://u:secret@h:x", "h:65536"},
	} {
		for _, url := range urls {
			_, err := (&Config{urls: []string{url}}).Endpoints()
			require.Error(t, err, url)
			assert.Equal(t, 64, exit.Status(err), url)
			assert.Contains(t, output.Redact(err.Error()), cause, url)
			_, clusterErr := (&Config{urls: []string{url}, Cluster: true}).Endpoints()
			assert.NotContains(t, fmt.Sprint(err, clusterErr), "secret", url)
			if !strings.Contains(url, "secret") {
				assert.NotContains(t, err.Error(), "percent-encode", url)
			}
		}
	}
}

func TestEndpointsNameSource(t *testing.T) {
	t.Setenv("REDIS_URL", `"redis://h"`)
	for want, c := range map[string]*Config{
		"in REDIS_URL: it is in quotes": {},
		"in the --url of node 2":        {urls: []string{"a:1", "b:1", ""}},
		"addr=HOST:PORT":                {urls: []string{"a:1", "b:1"}},
		"another kind of server":        {urls: []string{"a:1?master_name=m"}, Cluster: true},
	} {
		_, err := c.Endpoints()
		assert.ErrorContains(t, err, want)
	}
}
