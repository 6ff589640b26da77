package output

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestRedactKeepsOnlyPlaceholders(t *testing.T) {
	const sentinelForm = "'redis://HOST:PORT?master_name=NAME&addr=HOST:PORT&password=PASSWORD'"
	for text, want := range map[string]string{
		"redis://:PASSWORD@HOST":   "redis://:PASSWORD@HOST",
		sentinelForm + "; more":    sentinelForm + "; more",
		"redis://:PASSWORD1@h":     "redis://xxxxx@h",
		"redis://:PASSWORD@x@h":    "redis://xxxxx@h",
		"h?password=PASSWORD'more": "h?password=xxxxx",
	} {
		assert.Equal(t, want, Redact(text))
	}
}
