package guides

import (
	"fmt"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	optionCall = regexp.MustCompile(`lock\.With\w+\([^()]*\)`)
	storeCall  = regexp.MustCompile(`(lock\.NewWithStore\(locks.*?\))( //.*)?\n`)
	faultRow   = regexp.MustCompile(`(?m)^(an? .+?)  +(\S.+?)  +(Err\w+)$`)
)

// faultSource is a value of the type fault in testdata/faults.go.
const faultSource = `%q: {lock.%s, func(ctx context.Context, locks *locktest.Memory, key string, rdb *redis.Client) {
%s
}},
`

// commentBlocks returns the code blocks in the package comment of locktest.
func commentBlocks(t *testing.T) (all []string) {
	t.Helper()
	const mode = parser.ParseComments | parser.PackageClauseOnly
	file, err := parser.ParseFile(token.NewFileSet(), "../../locktest/doc.go", nil, mode)
	require.NoError(t, err)
	for _, b := range new(comment.Parser).Parse(file.Doc.Text()).Content {
		if code, ok := b.(*comment.Code); ok {
			all = append(all, code.Text)
		}
	}
	return all
}

// productionOptions returns the source of a list of options for each Locker in
// settingPages. A Locker that follows another in a block is its variant.
func productionOptions(t *testing.T) (lists []string) {
	t.Helper()
	for _, b := range read(t) {
		if !b.isSetting() {
			continue
		}
		var options []string
		for line := range strings.Lines(b.code) {
			options = append(options, optionCall.FindAllString(line, -1)...)
			if strings.Contains(line, "lock.New(") || strings.Contains(line, ".With(") {
				lists = append(lists, "{"+strings.Join(options, ", ")+"},\n")
			}
		}
	}
	require.Contains(t, strings.Join(lists, ""), "lock.WithGracePeriod")
	return lists
}

// buildLocktestPage compiles the tests and the table of the comment, and returns the test binary.
// Each test is there twice: as it is printed, and with the variable options of testdata/faults.go.
func buildLocktestPage(t *testing.T) string {
	t.Helper()
	var printed, adapted, rows []string
	for _, code := range commentBlocks(t) {
		if strings.HasPrefix(code, "func Test") {
			require.Regexp(t, storeCall, code)
			printed = append(printed, code)
			code = storeCall.ReplaceAllString(code, "$1.With(options...)\n")
			adapted = append(adapted, strings.Replace(code, "func Test", "func adapted", 1))
		}
		for _, row := range faultRow.FindAllStringSubmatch(code, -1) {
			rows = append(rows, fmt.Sprintf(faultSource, row[1], row[3], row[2]))
		}
	}
	require.Len(t, printed, 2)
	require.Len(t, rows, 5)
	code := strings.Join(append(printed, adapted...), "") +
		"var faults = map[string]fault{\n" + strings.Join(rows, "") + "}\n" +
		"var production = [][]lock.Option{\n" + strings.Join(productionOptions(t), "") + "}\n"
	m := newModule(t, "faults.go")
	m.write(block{"locktest", code}.source(t, 0))
	out, err := m.goCommand("test", "-c", "-o", "page.test").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return m.dir + "/page.test"
}

func TestLocktestCommentRuns(t *testing.T) {
	binary := buildLocktestPage(t)
	run := func(args ...string) (string, error) {
		out, err := exec.CommandContext(t.Context(), binary, append(args, "-test.timeout=1m")...).CombinedOutput()
		return string(out), err
	}
	out, err := run()
	require.NoError(t, err, out)

	for job, want := range map[string]string{
		"late":    "after 1m0s, want ErrLost",
		"endless": "the job did not stop",
	} {
		out, err := run("-test.run=^TestJobStopsWhenLockIsLost$", "-job="+job)
		require.Error(t, err, out)
		require.Contains(t, out, want)
		require.NotContains(t, out, "test timed out")
		// synctest panics if a goroutine outlives the test.
		require.Equal(t, job == "endless", strings.Contains(out, "panic:"), out)
	}
}
