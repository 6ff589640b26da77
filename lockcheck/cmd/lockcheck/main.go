// Command lockcheck reports misuse of github.com/lock/lock:
//
//	lockcheck ./...
//	go vet -vettool=$(which lockcheck) ./...
//
// "lockcheck help" lists the rules. Each has a flag: -lockttl=false disables
// that rule, and -lockttl runs it alone.
//
// The exit code is 0 if nothing was found.
package main

import (
	"golang.org/x/tools/go/analysis/multichecker"

	"github.com/lock/lock/lockcheck"
)

func main() { multichecker.Main(lockcheck.Analyzers...) }
