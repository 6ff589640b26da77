package main

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"strings"
	"text/tabwriter"
)

const summary = "run commands under Redis locks, and inspect or break locks"

func (c subcommand) synopsis() string {
	return strings.TrimSpace("lock " + cmp.Or(c.name, "SUBCOMMAND") + " [OPTION...] " + c.args)
}

func helpText(cmd subcommand) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "Usage: %s\n  %s\n", cmd.synopsis(), cmp.Or(cmd.summary, summary))
	heading := "Options (see lock help for global options):"
	if cmd.name == "" {
		var o options
		heading, cmd.flags, cmd.details = "Global options:", o.globalFlags(), overview
		fmt.Fprintln(w, "\nSubcommands:")
		for _, c := range o.subcommands() {
			fmt.Fprintf(w, "  %s\t%s\n", strings.TrimSuffix(c.name+", "+c.alias, ", "), c.summary)
		}
	}
	if len(cmd.flags) > 0 {
		fmt.Fprintf(w, "\n%s\n", heading)
	}
	for _, f := range cmd.flags {
		short := ""
		if f.short != "" {
			short = "-" + f.short + ","
		}
		fmt.Fprintf(w, "  %3s --%s %s\t%s\n", short, f.name, f.value, f.usage)
	}
	if cmd.details != "" {
		fmt.Fprintf(w, "\n%s\n", cmd.details)
	}
	_ = w.Flush() // a Builder cannot fail
	return b.String()
}

func printHelp(_ context.Context, o *options) (err error) {
	var cmd subcommand
	if len(o.args) > 0 {
		if cmd, err = o.findSubcommand(o.args[0]); err != nil {
			return err
		}
	}
	_, err = fmt.Print(helpText(cmd))
	return err
}

// printManual prints all help texts as a roff page.
func printManual(_ context.Context, o *options) error {
	roff := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "\n.", "\n\\&.")
	var page strings.Builder
	page.WriteString(".TH LOCK 1\n.SH NAME\nlock \\- " + summary + "\n")
	for _, cmd := range append([]subcommand{{}}, o.subcommands()...) {
		title := strings.ToUpper(cmp.Or(cmd.name, "description"))
		page.WriteString(".SH " + title + "\n.nf\n" + roff.Replace(helpText(cmd)) + ".fi\n")
	}
	_, err := fmt.Print(page.String())
	return err
}

func printVersion(context.Context, *options) error {
	version := "(unknown)"
	if info, ok := debug.ReadBuildInfo(); ok {
		version = cmp.Or(info.Main.Version, version)
	}
	_, err := fmt.Println("lock version", version)
	return err
}
