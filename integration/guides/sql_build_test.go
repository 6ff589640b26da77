package guides

// This file builds package sqlservice into a program, with the code of the manual and the examples.

import (
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// blockWith returns the only block of a page that contains part.
func blockWith(t *testing.T, page, part string) string {
	t.Helper()
	var found []string
	for _, b := range read(t) {
		if b.guide == page && strings.Contains(b.code, part) {
			found = append(found, b.code)
		}
	}
	require.Len(t, found, 1, "blocks of %s with %q", page, part)
	return found[0]
}

// edit replaces each first text of the pairs with the second. All of them must occur.
func edit(t *testing.T, code string, pairs ...string) string {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		require.Contains(t, code, pairs[i])
	}
	return strings.NewReplacer(pairs...).Replace(code)
}

var replacementRow = regexp.MustCompile("(?m)^\\| `(.+)` \\| `(.+)` \\| `(.+)` \\|$")

// transactionsSource returns inTx, and the two variants that the page's table describes.
func transactionsSource(t *testing.T) string {
	t.Helper()
	inTx := blockWith(t, recipesPage, "func inTx(")
	forPgx, forGORM := []string{"func inTx(", "func inPgxTx("}, []string{"func inTx(", "func inGORMTx("}
	for _, row := range replacementRow.FindAllStringSubmatch(readFiles(t, ".md")[recipesPage], -1) {
		forPgx, forGORM = append(forPgx, row[1], row[2]), append(forGORM, row[1], row[3])
	}
	return inTx + edit(t, inTx, forPgx...) + edit(t, inTx, forGORM...)
}

// Jobs need two kinds of edit. With their long TTL, a holder would take 20 s to notice Break.
// And a run's name, and whether it starts, depend on the time of day.
const (
	longTTL, shortTTL = "lock.WithTTL(2*time.Minute)", "lock.WithTTL(10*time.Second)"
	dateName, anyName = "Format(time.DateOnly)", `Format("today")`
)

// programsSource returns the entries of sqlservice.Manual.Programs.
func programsSource(t *testing.T) string {
	t.Helper()
	var source strings.Builder
	add := func(name, work, code string) {
		const entry = "%q: func(ctx context.Context, rdb *redis.Client, locker *lock.Locker, %s sqlservice.Work) error {" +
			"{\n%s\nreturn err\n}},\n"
		fmt.Fprintf(&source, entry, name, work, complete(t, code))
	}
	add("usage", "transfer", blockWith(t, "docs/usage.md", "transfer("))
	add("handler", "transfer", blockWith(t, recipesPage, "transfer("))
	add("handler with deadline", "work", "err := sqlservice.HandlerWithDeadline(ctx, rdb, locker, work)\n")
	add("write after shutdown", "work", `running, shutDown := context.WithCancel(ctx)
		err := locker.Do(running, "n", func(ctx context.Context) error {
			shutDown()
			return work(context.WithoutCancel(ctx))
		})`+"\n")
	add("newest request", "work", `err := newestWins{rdb, locker}.do(ctx, "chat:7", work)`+"\n")
	add("job", "work", "runDaily(ctx, locker, func(ctx context.Context, _ time.Time) error { return work(ctx) })\n")
	add("migration", "migrate", edit(t, blockWith(t, "docs/jobs.md", "migrate"), longTTL, shortTTL))
	add("leader", "schedule", blockWith(t, "docs/jobs.md", "leader.Run("))
	return source.String()
}

// exampleSource is added to an example, whose own stand-in is renamed.
const exampleSource = `
var work func(context.Context) error

func %s error { return work(ctx) }

func Main(w func(context.Context) error) {
	work = w
	main()
}
`

const mainSource = `package main

import (
	"github.com/lock/lock/integration/guides/sqlservice"
	"github.com/lock/lock/integration/job"
	"github.com/lock/lock/integration/web"
)

func main() {
	sqlservice.Main(sqlservice.Manual{
		Transactions: sqlservice.Transactions{SQL: inTx, Pgx: inPgxTx, GORM: inGORMTx},
		Programs:     programs,
		Examples:     map[string]func(sqlservice.Work){"web example": web.Main, "job example": job.Main},
	})
}
`

// buildService returns the path of the program.
func buildService(t *testing.T) string {
	t.Helper()
	m, sources := newModule(t), readFiles(t, ".go")
	for name, text := range sources {
		if path.Dir(name) == "integration/guides/sqlservice" {
			m.write(strings.TrimPrefix(name, "integration/"), text)
		}
	}
	addExample := func(name, standIn string, edits ...string) {
		edits = append(edits, "package main", "package "+name, "func "+standIn, "func unused"+standIn)
		m.write(name+"/main.go", edit(t, sources["examples/"+name+"/main.go"], edits...)+fmt.Sprintf(exampleSource, standIn))
	}
	addExample("web", "transfer(ctx context.Context, account int64)")
	addExample("job", "sendInvoices(ctx context.Context, day string)", "lock.WithTTL(ttl)", shortTTL, dateName, anyName)
	m.write("newest.go", edit(t, sources["example_newest_test.go"], "package lock_test", "package main"))

	daily := edit(t, blockWith(t, "docs/jobs.md", "func runDaily("),
		longTTL, shortTTL, dateName, anyName, "time.Until(next) < margin", "false")
	programs := "var programs = map[string]sqlservice.Program{\n" + programsSource(t) + "}\n"
	_, manual := block{recipesPage, transactionsSource(t) + daily + programs}.source(t, 0)
	m.write("manual.go", edit(t, manual, "package guides", "package main"))
	m.write("main.go", mainSource)
	out, err := m.goCommand("build", "-o", "service", ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return filepath.Join(m.dir, "service")
}
