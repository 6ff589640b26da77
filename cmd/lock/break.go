package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v3"
	"golang.org/x/term"
)

func breakCommand() *cli.Command {
	return &cli.Command{
		Name: "break", Usage: "revoke a lock whose holder is stuck", ArgsUsage: "NAME",
		Description: "The holder finds out at its next renewal. The next waiter gets the lock when the holder releases it or the lease expires. Code that\n" +
			"ignores its context keeps running after that; if that is unsafe, stop its process first.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "reason", Usage: "explanation for the holder's error and log"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
			&cli.BoolFlag{Name: "now", Usage: "free the lock immediately; safe only if the holder is dead"},
		},
		Action: func(ctx context.Context, cmd *cli.Command) error {
			i, l, err := inspect(ctx, cmd)
			if err != nil {
				return err
			}
			describe(cmd.Root().Writer, i)
			if !i.Held && !i.Kept {
				return cli.Exit("nothing was broken", 1)
			}
			if !cmd.Bool("yes") {
				if !term.IsTerminal(int(os.Stdin.Fd())) {
					return cli.Exit("standard input is not a terminal: pass --yes to confirm", exitUsage)
				}
				question := "Break it? [y/N] "
				if cmd.Bool("now") {
					question = fmt.Sprintf("If %s is still running, there will be two holders. Free the lock? [y/N] ", holder(i))
				}
				fmt.Fprint(cmd.Root().Writer, question)
				answer, _ := bufio.NewReader(cmd.Root().Reader).ReadString('\n')
				if a := strings.ToLower(strings.TrimSpace(answer)); a != "y" && a != "yes" {
					return cli.Exit("nothing was broken", 1)
				}
			}
			now, err := l.Inspect(ctx, i.Name)
			if err != nil {
				return err
			}
			if now.Token != i.Token {
				return cli.Exit("the holder has changed; nothing was broken", exitHeld)
			}
			if cmd.Bool("now") {
				err = l.BreakNow(ctx, i.Name)
			} else {
				err = l.Break(ctx, i.Name, cmd.String("reason"))
			}
			if err != nil {
				return err
			}
			if i, err = l.Inspect(ctx, i.Name); err != nil {
				return err
			}
			describe(cmd.Root().Writer, i)
			return nil
		},
	}
}
