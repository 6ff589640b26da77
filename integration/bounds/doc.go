// Package bounds checks the time limits and errors that docs/guarantees.md
// promises, under load and in a fault at the same time. Load decides which path
// a command takes, so a test of one call proves little about a thousand.
//
// A cell of the table is a condition, a load, a call, a kind of caller and a
// kind of client. It uses only the public API, and runs in virtual time against
// real servers. The expectations are the rules in rules_test.go.
//
//	go test ./bounds                          # a sample that covers all pairs
//	go test ./bounds -cells . -timeout 0      # every cell
//	go test ./bounds -cells hung/100/ -v      # the matching cells, with results
//	go test ./bounds -against COMMIT          # also lists cells that are worse
//	go test ./bounds -against OLD -commit NEW # only compares two commits
package bounds
