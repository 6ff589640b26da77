// Command last prints the commit of the last release. Run it in the repository's root.
package main

import (
	"fmt"
	"os"

	"github.com/lock/lock/internal/releases"
)

func main() {
	commit, err := releases.Last(".")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println(commit)
}
