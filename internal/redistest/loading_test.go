package redistest_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

func TestRestartSlowlyKeepsWhatRestartKeeps(t *testing.T) {
	const appendOnly = "--appendonly yes --appendfsync always" // so that even a slow disk has the last write
	for name, c := range map[string]struct {
		args string
		save bool
		want []string
	}{
		"no persistence":   {},
		"snapshot":         {save: true, want: []string{"early"}},
		"append-only file": {args: appendOnly, want: []string{"early", "late"}},
		"without preamble": {args: appendOnly + " --aof-use-rdb-preamble no", want: []string{"early", "late"}},
	} {
		for _, kind := range redistest.Kinds() {
			t.Run(name+"/"+string(kind), func(t *testing.T) {
				ctx, s := t.Context(), redistest.Start(t, kind, strings.Fields(c.args)...)
				client := s.Client(t, func(o *redis.Options) { o.MaxRetries = -1 })
				require.NoError(t, client.Set(ctx, "early", "", 0).Err())
				if c.save {
					require.NoError(t, client.Save(ctx).Err())
				}
				require.NoError(t, client.Set(ctx, "late", "", 0).Err())

				finish := s.RestartSlowly(t)
				require.ErrorContains(t, client.Get(ctx, "early").Err(), "LOADING")
				finish()
				require.ElementsMatch(t, c.want, client.Keys(ctx, "*").Val())

				require.NoError(t, client.Set(ctx, "later", "", 0).Err())
				want := slices.Clone(c.want)
				if c.args != "" {
					want = append(want, "later")
				}
				s.Restart(t)
				require.ElementsMatch(t, want, client.Keys(ctx, "*").Val(), "the files are intact")
			})
		}
	}
}
