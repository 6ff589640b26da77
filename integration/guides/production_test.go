package guides

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

var failover = flag.Bool("failover", false,
	"also take the manual's settings through failovers, restarts and a flush, which takes two minutes")

const productionPage = "docs/production.md"

// settingPages have the settings for each kind of Redis.
var settingPages = []string{productionPage, "docs/redis.md", "docs/replication.md"}

var (
	commandBlocks = regexp.MustCompile("(?ms)^```text\n(.*?)^```")
	unitBlocks    = regexp.MustCompile("(?ms)^```ini\n(.*?)^```")
	configSet     = regexp.MustCompile(`(?m)^CONFIG SET (.*)$`)
	argument      = regexp.MustCompile(`(--\S+ \S+)`)
)

// testAddresses points the pages' clients at the servers of the test.
var testAddresses = strings.NewReplacer(
	`os.Getenv("REDIS_URL")`, `"redis://" + addrs[0]`,
	`[]string{"node1:26379", "node2:26379", "node3:26379"}`, "addrs",
	`[]string{"node1:6379", "node2:6379", "node3:6379"}`, "addrs",
)

const runningSection, strictSection = "A running server", "The strict Locker"

// strictEdits follow that section's table and the comments in its code, for each kind of Redis.
var strictEdits = map[string]*strings.Replacer{
	"One server":                       strings.NewReplacer("lock.WithMajority(3),", ""),
	"A managed primary with a replica": strings.NewReplacer("lock.WithMajority(3)", "lock.WithReplicas(1)"),
	"Sentinel":                         strings.NewReplacer(),
	"Cluster":                          strings.NewReplacer(`"app:"`, `"{app}:"`),
}

// sectionSource is a value of the type section in testdata/production.go.
const sectionSource = `%q: {commands: %q, connect: func(addrs []string, p *process) error {
%s
%s
p.client, p.basic, p.jobs, p.short = rdb, locker, jobs, []*lock.Locker{requests, uploads, read, write}
return nil
}},
`

// TestProductionSettings runs only the commands for a running server, so a new one must get the same settings.
func TestNewServerHasSettingsOfRunningOne(t *testing.T) {
	var want []string
	for _, setting := range captures(configSet, readFiles(t, ".md")["docs/redis.md"]) {
		want = append(want, "--"+setting)
	}
	require.NotEmpty(t, want)
	for _, name := range []string{productionPage, "docs/redis.md"} {
		require.ElementsMatch(t, want, captures(argument, fromFile(t, name, `(?m)redis-server (--.*)$`)), name)
	}
}

// The pages' code and commands run as they are printed, apart from the
// addresses. testdata/production.go has the assertions.
func TestProductionSettings(t *testing.T) {
	redistest.Start(t, redistest.Redis7).Kill() // without a server, skip here and not unseen in the module
	pages := readFiles(t, ".md")
	bodies := map[string]string{}
	for _, name := range settingPages {
		sections := strings.Split(pages[name], "\n## ")[1:]
		require.NotEmpty(t, sections, name)
		for _, section := range sections {
			title, body, _ := strings.Cut(section, "\n")
			require.NotContains(t, bodies, title, "one section would hide another")
			bodies[title] = body
		}
	}
	for _, title := range []string{runningSection, "Sentinel", "Cluster", strictSection} {
		require.NotEmpty(t, captures(commandBlocks, bodies[title]), "%s has no commands", title)
	}
	delete(bodies, "Redlock") // TestDocumentedCodeRuns runs its code
	strict := captures(blocks, bodies[strictSection])
	require.Len(t, strict, 1)
	var sections strings.Builder
	for title, body := range bodies {
		code, commands := captures(blocks, body), strings.Join(captures(commandBlocks, body), "")
		if len(code) == 0 || title == strictSection {
			fmt.Fprintf(&sections, "%q: {commands: %q},\n", title, commands)
			continue
		}
		require.Len(t, code, 1, "%s needs a client with the basic Locker", title)
		require.Contains(t, strictEdits, title)
		client := testAddresses.Replace(code[0])
		require.NotEqual(t, code[0], client, "%s does not address the test's servers", title)
		fmt.Fprintf(&sections, sectionSource, title, commands, client, strictEdits[title].Replace(strict[0]))
	}
	m := newModule(t, "production.go", "restart.go", "settings.go", "sites.go")
	m.write(block{productionPage, "var page = map[string]section{\n" + sections.String() + "}"}.source(t, 0))
	units := captures(unitBlocks, pages["docs/operations.md"])
	require.Len(t, units, 1)
	m.write("unit_test.go", fmt.Sprintf("package guides\nconst systemdUnit = %q\n", units[0]))
	out, err := m.goCommand("test", "-v", "-parallel=20", fmt.Sprint("-failover=", *failover)).CombinedOutput()
	t.Logf("%s", out)
	require.NoError(t, err)
	require.NotContains(t, string(out), "--- SKIP")
}
