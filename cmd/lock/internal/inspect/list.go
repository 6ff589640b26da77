package main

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

	"github.com/lock/lock/cmd/lock/internal/supervise"
)

// tablePage is how many locks are buffered in order to sort and align them.
const tablePage = 1000

// pattern returns the optional argument of ls and watch.
func (o *options) pattern() string {
	if len(o.args) == 0 {
		return ""
	}
	return o.args[0]
}

func list(ctx context.Context, o *options) error {
	in, err := newInspector(ctx, o)
	if err != nil {
		return err
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	if !o.json {
		fmt.Fprintln(table, "NAME\tSTATE\tHOLDER\tFOR\tLEFT\tWAITING")
	}
	var page []entry
	flush := func() error {
		slices.SortStableFunc(page, func(a, b entry) int { return cmp.Compare(a.Name, b.Name) })
		for _, e := range page {
			addRows(table, e, o.held)
		}
		page = page[:0]
		return table.Flush()
	}
	var p progress
	omitted, stop := 0, p.start()
	err = in.each(ctx, o.pattern(), func(e entry) error {
		if o.held && len(e.heldLeases()) == 0 {
			omitted++
			return nil
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.found++
		if o.json {
			p.clearLocked()
			return printJSON(e.json())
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
	if p.found+omitted == 0 && o.pattern() != "" {
		in.suggest(ctx, o.pattern())
	}
	if o.json {
		return nil
	}
	period := o.checkPeriod(ctx, in.client)
	text := describePeriod(period, p.found == 0)
	switch {
	case p.found+omitted == 0:
		text = "found no lock." + hintUnlessExplained(period) + " " + text
	case p.found == 0:
		text = "found no lock with a holder. Without --held, lock ls lists " + count(omitted, "name") + ". " + text
	}
	if text != "" {
		warnf("%s", strings.Join(strings.Fields(text), " "))
	}
	return nil
}

// addRows adds a row for each lease, but only one for all readers of a lock.
func addRows(table *tabwriter.Writer, e entry, onlyHeld bool) {
	leases, detail, others := e.leases(), "", ""
	if onlyHeld {
		leases = e.heldLeases()
	}
	switch e.kind {
	case semaphoreKind:
		detail = fmt.Sprintf("(%d/%d)", len(e.holders), e.permits)
	case readWriteKind:
		detail = "(" + side(len(e.Readers) > 0) + ")"
		if len(leases) > 1 {
			others = fmt.Sprintf(" and %d more", len(leases)-1)
			leases = oldestFirst(leases)[:1]
		}
	}
	for _, i := range leases {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%d\n",
			quote(e.Name), state(i)+detail, holder(i)+others, age(i.Since), remaining(i), e.Waiting)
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
				p.width, _ = fmt.Fprintf(os.Stderr, "scanning: %d found in %s\r", p.found, age(began))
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
