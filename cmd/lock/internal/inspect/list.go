package inspect

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
	"github.com/lock/lock/cmd/lock/internal/supervise"
)

// tablePage is how many locks are buffered in order to sort and align them.
const tablePage = 1000

// patternOf returns the optional argument of ls and watch.
func patternOf(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

func (in *inspector) list(ctx context.Context, args []string) error {
	if err := in.open(ctx); err != nil {
		return err
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	if !in.out.JSON {
		fmt.Fprintln(table, "NAME\tSTATE\tHOLDER\tFOR\tLEFT\tWAITING")
	}
	var page []entry
	flush := func() error {
		slices.SortStableFunc(page, func(a, b entry) int { return cmp.Compare(a.Name, b.Name) })
		for _, e := range page {
			addRows(table, e, in.held)
		}
		page = page[:0]
		return table.Flush()
	}
	var p progress
	pattern, omitted, stop := patternOf(args), 0, p.start()
	err := in.each(ctx, pattern, func(e entry) error {
		if in.held && len(output.Held(e.leases())) == 0 {
			omitted++
			return nil
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.found++
		if in.out.JSON {
			p.clearLocked()
			return output.PrintJSON(e.json())
		}
		if page = append(page, e); len(page) < tablePage {
			return nil
		}
		p.clearLocked()
		return flush()
	})
	stop()
	if err := cmp.Or(err, flush()); err != nil {
		return err
	}
	if p.found+omitted == 0 && pattern != "" {
		in.suggest(ctx, pattern)
	}
	if in.out.JSON {
		return nil
	}
	period := serverinfo.CheckPeriod(ctx, in.client, in.conn)
	text := period.Describe(p.found == 0)
	switch {
	case p.found+omitted == 0:
		text = "found no lock." + period.HintUnlessExplained(freeHint) + " " + text
	case p.found == 0:
		text = "found no lock with a holder. Without --held, lock ls lists " +
			output.Count(omitted, "name") + ". " + text
	}
	if text != "" {
		output.Warnf("%s", strings.Join(strings.Fields(text), " "))
	}
	return nil
}

// addRows adds a row for each lease, but only one for all readers of a lock.
func addRows(table *tabwriter.Writer, e entry, onlyHeld bool) {
	leases, detail, others := e.leases(), "", ""
	if onlyHeld {
		leases = output.Held(e.leases())
	}
	switch e.kind {
	case connect.Semaphore:
		detail = fmt.Sprintf("(%d/%d)", len(e.holders), e.permits)
	case connect.ReadWrite:
		detail = "(" + side(len(e.Readers) > 0) + ")"
		if len(leases) > 1 {
			others = fmt.Sprintf(" and %d more", len(leases)-1)
			leases = output.OldestFirst(leases)[:1]
		}
	}
	for _, i := range leases {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%d\n", output.Quote(e.Name),
			state(i)+detail, output.Holder(i)+others, output.Age(i.Since), remaining(i), e.Waiting)
	}
}

// progress is a status line on standard error, if that is a terminal.
type progress struct {
	mu    sync.Mutex // guards the fields and the terminal
	found int
	width int // of the line on display
}

// start updates the line twice a second until stop is called.
func (p *progress) start() (stop func()) {
	var ticks <-chan time.Time
	if supervise.IsTerminal(os.Stderr) {
		ticks = time.Tick(500 * time.Millisecond)
	}
	began, done := time.Now(), make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				return
			case <-ticks:
				p.mu.Lock()
				p.clearLocked()
				p.width, _ = fmt.Fprintf(os.Stderr, "scanning: %d found in %s\r", p.found, output.Age(began))
				p.mu.Unlock()
			}
		}
	}()
	return func() {
		done <- struct{}{}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.clearLocked()
	}
}

func (p *progress) clearLocked() {
	if p.width > 0 {
		fmt.Fprint(os.Stderr, strings.Repeat(" ", p.width), "\r")
		p.width = 0
	}
}
