// Print writes a Lua script exactly as Redis receives it, so the line numbers in
// an error from Redis apply to its output. Run it in the repository's root:
//
//	go run ./internal/script/print acquire
//	go run ./internal/script/print semaphore/acquire
package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/lock/lock/internal/script"
)

func main() {
	text, err := load(".", strings.Join(os.Args[1:], " "))
	if err == nil {
		_, err = fmt.Print(text)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "print:", err)
		os.Exit(1)
	}
}

// load returns the text of the named script of the repository at root.
func load(root, name string) (string, error) {
	scripts := map[string][]fs.FS{}
	for _, pkg := range []string{".", "rwlock", "semaphore"} {
		// A package's own files replace those of package lock.
		sources := []fs.FS{os.DirFS(path.Join(root, pkg)), os.DirFS(root)}
		for _, source := range sources {
			files, _ := fs.Glob(source, "lua/*.lua") // fails only on a bad pattern
			if len(files) == 0 {
				return "", errors.New("run this command in the repository's root")
			}
			for _, file := range files {
				scripts[path.Join(pkg, strings.TrimSuffix(path.Base(file), ".lua"))] = sources
			}
		}
	}
	sources, ok := scripts[name]
	if !ok {
		names := strings.Join(slices.Sorted(maps.Keys(scripts)), "\n  ")
		return "", fmt.Errorf("no script is named %q; choose one of:\n  %s", name, names)
	}
	return script.Load(path.Base(name), sources...).AppendCommand(nil, true)[1].(string), nil
}
