package connect

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPrefixFaultsFound(t *testing.T) {
	for cause, texts := range map[string][]string{
		"line break":        {"app:\n", "app:\r", "app:\r\n", "app:\rOTHER=secret\r"},
		"white space":       {"app: ", " app:", "app:\t", "app:\u00a0", "\u3000app:", " "},
		"byte order mark":   {"\ufeffapp:"},
		"invisible":         {"app:\u200b", "\u200eapp:", "app:\x1a", "夜間\u200b"},
		"in quotes":         {`"app:"`, `'app:'`, "“app:”", "‘app:’", "`app:`", `""`, `\"app:\"`},
		"comment":           {"app: # production", "app: #production", "nightly ; billing"},
		"assignment":        {"=app:", "=", "LOCK_PREFIX=app:"},
		"has an unexpanded": {"$APP:", "job-$ENV", "a${env}", "$(APP):", "%APP%:", "{{ .App }}:"},
	} {
		for _, text := range texts {
			found := findFault(prefixFaults, "it", text)
			require.Len(t, found, 1, "%q", text)
			assert.Contains(t, found[0], cause)
			assert.NotContains(t, found[0], "secret")
		}
	}
}

func TestPrefixFaultsOrdinaryText(t *testing.T) {
	for _, text := range []string{
		"app:", "{app}:", "a name", "order:1234", "/var/lock/job", "issue #12", "Outer$Inner", "Outer$INNER",
		"price $5", "caf%C3%A9", "%EF%BB%BF", "100%", "O'Brien", `say "hi"`, "id=5", "YQ==", "café", "夜間：請求",
		"a – b", "👨\u200d🔧", "می\u200cشود", `{"id":{"n":1}}`,
	} {
		assert.Empty(t, findFault(prefixFaults, "it", text), "%q", text)
	}
}

// These cases would connect to the default address, so they stop short of that.
func TestURLMistakesWithDefaultAddress(t *testing.T) {
	c := new(Config)
	t.Setenv("REDIS_URL", "")
	require.Equal(t, []string{"REDIS_URL is empty, which selects localhost:6379"}, c.urlMistakes())

	require.NoError(t, os.Unsetenv("REDIS_URL"))
	t.Setenv("REDIS_HOST", "h")
	endpoints, err := c.Endpoints()
	require.NoError(t, err)
	require.Equal(t, "localhost:6379", endpoints[0].Single.Addr)
	require.Empty(t, c.urlMistakes())
	t.Setenv("\ufeffREDIS_URL", "redis://:secret@h")
	require.Equal(t, []string{`"\ufeffREDIS_URL" is set, but only REDIS_URL is read`}, c.urlMistakes())
}
