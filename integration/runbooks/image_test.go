package runbooks

// This file follows the manual on servers that start as in the official Redis 8 image. Its entrypoint
// passes --loadmodule for each bundled module. CONFIG REWRITE copies those arguments into the
// configuration file, so the next start loads each module twice, and fails.

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// imageArguments builds a module, and returns what the entrypoint would add for it.
func imageArguments(t *testing.T) []string {
	t.Helper()
	gcc, module := redistest.Program(t, "gcc", "gcc"), filepath.Join(t.TempDir(), "module.so")
	out, err := exec.CommandContext(t.Context(), gcc, "-shared", "-fPIC", "-o", module, "testdata/module.c").
		CombinedOutput()
	require.NoError(t, err, "%s", out)
	return []string{"--loadmodule", module}
}

// readManual returns the text of the script and of all pages.
func readManual(t *testing.T) (text string) {
	t.Helper()
	paths, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range append(paths, "../../docs/switchover.sh") {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NotEmpty(t, content, path)
		text += string(content) + "\n"
	}
	return text
}

// The other tests run only code blocks, so this one covers the steps in the prose. A link to the
// preparation for Sentinel counts as a warning, because that includes the steps for the image.
func TestManualMentionsConfigRewriteOnlyWithWarning(t *testing.T) {
	rewrite := regexp.MustCompile(`(?im)^(#|[^ ]).*config\s+rewrite`) // the script's code is indented
	mentions := 0
	// A list item or a table's row counts as a paragraph.
	for _, paragraph := range regexp.MustCompile(`\n#?\n|\n[-|] `).Split(readManual(t), -1) {
		if rewrite.MatchString(paragraph) {
			mentions++
			assert.Regexp(t, "Redis 8 image|#preparing-the-servers", paragraph)
		}
	}
	require.Positive(t, mentions)
}

func TestImageRestartsWithSettingsAndUser(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis88, imageArguments(t)...)
	s, ctx, admin := &site{t: t}, t.Context(), server.Client(t)
	require.NoError(t, admin.Set(ctx, "earlier", "data", 0).Err())
	var settings [][]string
	for _, command := range regexp.MustCompile(`(?m)^(CONFIG|ACL) [A-Z]+\b.*$`).FindAllString(readManual(t), -1) {
		enter(t, admin, command)
		if setting, ok := strings.CutPrefix(command, "CONFIG SET "); ok {
			settings = append(settings, strings.Fields(setting))
		}
	}
	s.await(func(c *assert.CollectT) {
		for _, want := range []string{
			"aof_enabled:1", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0", "aof_last_bgrewrite_status:ok",
		} {
			require.Contains(c, admin.Info(ctx, "persistence").Val(), want)
		}
	})
	state := func() []string {
		all := admin.ACLList(ctx).Val()
		for _, setting := range settings {
			all = append(all, admin.ConfigGet(ctx, setting[0]).Val()[setting[0]])
		}
		return all
	}
	before := state()
	for _, setting := range settings {
		saveLine(t, admin, setting[0], strings.Join(setting, " "))
	}
	user := slices.IndexFunc(before, func(line string) bool { return strings.HasPrefix(line, "user svc ") })
	require.NotEqual(t, -1, user, "the manual creates no user")
	saveLine(t, admin, "user svc", before[user])

	server.Restart(t)
	require.Equal(t, before, state())
	require.Equal(t, "data", admin.Get(ctx, "earlier").Val())
}

// The server begins as in redis.md's Compose file, and then gets only the file of replication.md.
func TestBypassingEntrypointKeepsData(t *testing.T) {
	t.Parallel()
	manual, ctx, dir := readManual(t), t.Context(), t.TempDir()
	command := regexp.MustCompile(`(?m)^ +command: redis-server (.*)$`).FindStringSubmatch(manual)
	require.NotNil(t, command, "the manual has no Compose file")
	step := regexp.MustCompile(`(?m)^1\. .*Move every option.*write the lines (.*)$`).FindStringSubmatch(manual)
	require.NotNil(t, step, "the manual does not move the arguments first")
	var config string
	for _, line := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(step[1], -1) {
		config += line[1] + "\n"
	}
	require.Equal(t, command[1], strings.TrimSpace(regexp.MustCompile(`(.+)\n`).ReplaceAllString(config, "--$1 ")))

	args := slices.Concat([]string{"--dir", dir}, strings.Fields(command[1]), imageArguments(t))
	first := redistest.Start(t, redistest.Redis88, args...)
	require.NoError(t, first.Client(t).Set(ctx, "before", "", 0).Err())
	first.Kill()

	file := filepath.Join(dir, "redis.conf")
	require.NoError(t, os.WriteFile(file, []byte(config), 0o600))
	second := redistest.Start(t, redistest.Redis88, "--dir", dir, "--include", file)
	admin := second.Client(t)
	require.NoError(t, admin.Set(ctx, "after", "", 0).Err())
	second.Restart(t)
	require.ElementsMatch(t, []string{"before", "after"}, admin.Keys(ctx, "*").Val())
}

func TestImageRestartsInNewRolesAfterSwitchover(t *testing.T) {
	t.Parallel()
	s := startStandalone(t, redistest.Redis88, imageArguments(t)...)
	s.saveRoles(s.run(standalone.command, switched))
	primary := s.awaitNewPrimary()
	s.requireRestartsAs(s.servers[0], port(primary))
	s.requireRestartsAs(s.servers[2], port(primary))
	s.requireRestartsAs(primary, "")
}

// The script and Sentinel rewrite the files, which is why the manual says to bypass the entrypoint.
func TestSentinelSwitchoverSavesModules(t *testing.T) {
	t.Parallel()
	s := startStandalone(t, redistest.Redis88, imageArguments(t)...).addSentinels()
	s.run(sentinel.command, switched)
	for _, server := range s.servers {
		_, config := readConfig(t, s.admins[server])
		require.Contains(t, config, "loadmodule", "if a rewrite is harmless, update docs/replication.md")
	}
}
