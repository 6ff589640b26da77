package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/lock/lock"
)

func listCommand() *cli.Command {
	return &cli.Command{
		Name: "ls", Usage: "list the locks that are held", ArgsUsage: "[PATTERN]",
		Description: "PATTERN is a Redis glob, such as 'job:*'.",
		Action: func(ctx context.Context, cmd *cli.Command) error {
			l, _, err := connect(cmd)
			if err != nil {
				return err
			}
			out := cmd.Root().Writer
			if cmd.Bool("json") {
				return each(ctx, l, cmd.Args().First(), func(i lock.Info) error { return printJSON(out, i) })
			}
			table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
			fmt.Fprintln(table, "NAME\tSTATE\tHOLDER\tFOR\tLEFT\tWAITING")
			n := 0
			err = each(ctx, l, cmd.Args().First(), func(i lock.Info) error {
				if n++; n%1000 == 0 { // so that there is something to see, and few are kept in memory
					if err := table.Flush(); err != nil {
						return err
					}
				}
				_, err := fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%d\n", i.Name, state(i), holder(i), since(i.Since), left(i), i.Waiting)
				return err
			})
			return cmp.Or(err, table.Flush())
		},
	}
}

// each calls f with what is known of all locks that match.
func each(ctx context.Context, l *lock.Locker, pattern string, f func(lock.Info) error) error {
	for i, err := range l.List(ctx, pattern) {
		if err == nil {
			err = f(i)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func showCommand() *cli.Command {
	return &cli.Command{
		Name: "show", Usage: "show a lock's holder and waiters", ArgsUsage: "NAME",
		Action: func(ctx context.Context, cmd *cli.Command) error {
			i, _, err := inspect(ctx, cmd)
			if err != nil {
				return err
			}
			if cmd.Bool("json") {
				return printJSON(cmd.Root().Writer, i)
			}
			describe(cmd.Root().Writer, i)
			return nil
		},
	}
}

// inspect asks about the lock that the first argument names.
func inspect(ctx context.Context, cmd *cli.Command) (i lock.Info, l *lock.Locker, err error) {
	if cmd.Args().Len() != 1 {
		return i, nil, cli.Exit(cmd.Name+" takes the name of a lock", exitUsage)
	}
	if l, _, err = connect(cmd); err == nil {
		i, err = l.Inspect(ctx, cmd.Args().First())
	}
	return i, l, err
}

func describe(w io.Writer, i lock.Info) {
	switch {
	case i.Kept:
		fmt.Fprintf(w, "%s has no holder, but stays locked for another %s.\n", i.Name, left(i))
	case !i.Held:
		fmt.Fprintf(w, "%s is free. If you expected a holder, check --url, --prefix and --keys.\n", i.Name)
	default:
		fmt.Fprintf(w, "%s is held by %s", i.Name, holder(i))
		if !i.Since.IsZero() {
			fmt.Fprintf(w, " for %s, since %s", since(i.Since), i.Since.Format(time.DateTime))
		}
		fmt.Fprintf(w, ".\nThe lease expires in %s unless it is renewed.\n", left(i))
	}
	if i.Broken {
		fmt.Fprintf(w, "It was broken %s. It becomes free on release or expiry.\n", i.Reason)
	}
	if i.Fence != 0 {
		fmt.Fprintf(w, "The last fence is %d.\n", i.Fence)
	}
	if i.Waiting > 0 {
		fmt.Fprintf(w, "%d waiting:\n", i.Waiting)
	}
	for _, o := range i.Waiters {
		fmt.Fprintf(w, "  %s for %s\n", cmp.Or(o.Owner, "unknown"), since(o.Since))
	}
	for n, node := range i.Nodes {
		switch {
		case node.Err != nil:
			fmt.Fprintf(w, "  node %d: %v\n", n, node.Err)
		case node.Held:
			fmt.Fprintf(w, "  node %d: %s, ends in %s\n", n, holder(node), left(node))
		default:
			fmt.Fprintf(w, "  node %d: free\n", n)
		}
	}
}

func watchCommand() *cli.Command {
	return &cli.Command{
		Name: "watch", Usage: "print a line whenever a lock changes", ArgsUsage: "[PATTERN]",
		Flags: []cli.Flag{&cli.DurationFlag{Name: "every", Value: time.Second, Usage: "polling interval"}},
		Action: func(ctx context.Context, cmd *cli.Command) error {
			l, _, err := connect(cmd)
			if err != nil {
				return err
			}
			if cmd.Duration("every") <= 0 {
				return cli.Exit("--every must be positive", exitUsage)
			}
			before := map[string]lock.Info{}
			tick := time.NewTicker(cmd.Duration("every"))
			defer tick.Stop()
			for {
				now := map[string]lock.Info{}
				err := each(ctx, l, cmd.Args().First(), func(i lock.Info) error {
					now[i.Name] = i
					return nil
				})
				if ctx.Err() != nil {
					return nil
				}
				if err != nil {
					return err
				}
				changes(cmd, before, now)
				before = now
				select {
				case <-tick.C:
				case <-ctx.Done():
					return nil
				}
			}
		},
	}
}

// changes prints what differs between two looks.
func changes(cmd *cli.Command, before, now map[string]lock.Info) {
	all := maps.Clone(before)
	maps.Copy(all, now)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		was, is := before[name], now[name]
		if was.Token == is.Token && was.Broken == is.Broken && was.Kept == is.Kept && was.Waiting == is.Waiting {
			continue
		}
		is.Name = name
		if cmd.Bool("json") {
			_ = printJSON(cmd.Root().Writer, is)
			continue
		}
		what := "free"
		switch {
		case is.Kept:
			what = "kept for another " + left(is)
		case is.Held:
			what = "held by " + holder(is)
		}
		if is.Broken {
			what += ", broken " + is.Reason
		}
		if is.Waiting > 0 {
			what += fmt.Sprintf(", %d waiting", is.Waiting)
		}
		fmt.Fprintf(cmd.Root().Writer, "%s  %s  %s\n", time.Now().Format(time.TimeOnly), name, what)
	}
}

func state(i lock.Info) string {
	switch {
	case i.Broken:
		return "broken"
	case i.Held:
		return "held"
	case i.Kept:
		return "kept"
	default:
		return "free"
	}
}

func holder(i lock.Info) string {
	switch {
	case i.Kept:
		return "nobody"
	case i.Owner != "":
		return i.Owner
	case i.Foreign:
		return "another library"
	default:
		return "an unnamed owner"
	}
}

func since(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return max(0, time.Since(t)).Truncate(time.Second).String()
}

func left(i lock.Info) string {
	if i.Remaining < 0 {
		return "no time at all, as its key never ends"
	}
	return i.Remaining.Round(100 * time.Millisecond).String()
}

// printJSON prints what is known of a lock as one line.
func printJSON(w io.Writer, i lock.Info) error {
	type waiter struct {
		Owner string    `json:"owner,omitempty"`
		Since time.Time `json:"since"`
	}
	row := struct {
		Name      string     `json:"name"`
		State     string     `json:"state"` // free, held, broken or kept
		Owner     string     `json:"owner,omitempty"`
		Since     *time.Time `json:"since,omitempty"`
		Remaining float64    `json:"remaining_seconds"` // negative: for ever
		Foreign   bool       `json:"foreign,omitempty"`
		Reason    string     `json:"reason,omitempty"`
		Fence     int64      `json:"fence,omitempty"`
		Waiting   int        `json:"waiting"`
		Waiters   []waiter   `json:"waiters,omitempty"`
	}{i.Name, state(i), i.Owner, nil, i.Remaining.Seconds(), i.Foreign, i.Reason, i.Fence, i.Waiting, nil}
	if !i.Since.IsZero() {
		row.Since = &i.Since
	}
	for _, o := range i.Waiters {
		row.Waiters = append(row.Waiters, waiter(o))
	}
	return json.NewEncoder(w).Encode(row)
}
