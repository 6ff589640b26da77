// Command peer serves requests with the release that it is built against.
package main

import (
	"log"
	"os"

	"github.com/lock/lock/integration/compat"
)

func main() {
	if err := compat.Serve(os.Stdin, os.Stdout); err != nil {
		log.Fatal(err)
	}
}
