// Print writes a Lua script exactly as Redis receives it, so the line numbers in
// an error from Redis apply to its output. Run it in the repository's root:
//
//	go run ./internal/script/print acquire
//	go run ./internal/script/print semaphore/acquire
//
// With -o DIR instead of a name, it writes every script to DIR/NAME.lua.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lock/lock/internal/script"
)

func main() {
	dir := flag.String("o", "", "write every script to this `directory`")
	flag.Parse()
	if err := run(".", strings.Join(flag.Args(), " "), *dir); err != nil {
		fmt.Fprintln(os.Stderr, "print:", err)
		os.Exit(1)
	}
}

func run(root, name, dir string) error {
	if dir != "" {
		if name != "" {
			return errors.New("-o writes every script, and takes no name")
		}
		return writeAll(root, dir)
	}
	text, err := load(root, name)
	if err == nil {
		_, err = fmt.Print(text)
	}
	return err
}

func writeAll(root, dir string) error {
	if entries, _ := os.ReadDir(dir); len(entries) > 0 { // it may hold the scripts' source
		return fmt.Errorf("%s is not empty", dir)
	}
	scripts, err := loadAll(root)
	if err != nil {
		return err
	}
	for name, text := range scripts {
		file := filepath.Join(dir, name+".lua")
		if err := os.MkdirAll(filepath.Dir(file), 0o777); err != nil {
			return err
		}
		if err := os.WriteFile(file, []byte(text), 0o666); err != nil {
			return err
		}
	}
	return nil
}

// loadAll returns the text of every script of the repository at root, by name.
func loadAll(root string) (map[string]string, error) {
	scripts := map[string]string{}
	for _, pkg := range []string{".", "rwlock", "semaphore"} {
		// A package's own files replace those of package lock.
		sources := []fs.FS{os.DirFS(path.Join(root, pkg)), os.DirFS(root)}
		for _, source := range sources {
			files, _ := fs.Glob(source, "lua/*.lua") // fails only on a bad pattern
			if len(files) == 0 {
				return nil, errors.New("run this command in the repository's root")
			}
			for _, file := range files {
				name := strings.TrimSuffix(path.Base(file), ".lua")
				scripts[path.Join(pkg, name)] = script.Load(name, sources...).AppendCommand(nil, true)[1].(string)
			}
		}
	}
	return scripts, nil
}

// load returns the text of the named script of the repository at root.
func load(root, name string) (string, error) {
	scripts, err := loadAll(root)
	if err != nil {
		return "", err
	}
	text, ok := scripts[name]
	if !ok {
		names := strings.Join(slices.Sorted(maps.Keys(scripts)), "\n  ")
		return "", fmt.Errorf("no script is named %q; choose one of:\n  %s", name, names)
	}
	return text, nil
}
