package install

import (
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// modules are the directories of all modules that users install.
var modules = append([]string{".", "lockcheck"}, addons...)

// cacheDir locks and returns a directory that is the same for every run, because
// source paths are part of the build cache's key.
func cacheDir(t *testing.T, name string) string {
	t.Helper()
	base, err := os.UserCacheDir()
	require.NoError(t, err)
	cache := filepath.Join(base, name)
	require.NoError(t, os.MkdirAll(cache, 0o755))
	dir, err := os.Open(cache)
	require.NoError(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	require.NoError(t, syscall.Flock(int(dir.Fd()), syscall.LOCK_EX))
	return cache
}

// isolate takes the go command offline and gives it a separate module cache,
// which it returns. The regular cache serves the dependencies as a file proxy.
func isolate(t *testing.T) string {
	t.Helper()
	for _, module := range modules {
		run(t, filepath.Join(repoRoot, module), "go", "mod", "download")
		run(t, filepath.Join(repoRoot, module), "go", "mod", "tidy", "-diff") // fetches test imports
	}
	cache := cacheDir(t, "lock-install")
	t.Setenv("GOPROXY", "file://"+run(t, ".", "go", "env", "GOMODCACHE")+"/cache/download")
	t.Setenv("GOMODCACHE", cache)
	t.Setenv("GOFLAGS", "-modcacherw "+os.Getenv("GOFLAGS"))
	t.Setenv("GOSUMDB", "off")
	// Go's index of packages assumes that a version never changes, but an unpublished tag can move.
	t.Setenv("GODEBUG", "goindex=0")
	t.Setenv("GIT_ALLOW_PROTOCOL", "file")
	return cache
}

// evictLibrary removes this repository's modules from a module cache.
func evictLibrary(t *testing.T, cache string) {
	t.Helper()
	owner := path.Dir(library)
	for _, dir := range []string{owner, "cache/download/" + owner, "cache/vcs"} {
		require.NoError(t, os.RemoveAll(filepath.Join(cache, dir)))
	}
}

// serveGit redirects the library's URL to a bare repository that has HEAD as
// its only branch, and the modules' tags in the history of HEAD.
func serveGit(t *testing.T) {
	t.Helper()
	bare := t.TempDir()
	source := run(t, ".", "git", "rev-parse", "--show-toplevel")
	run(t, bare, "git", "init", "--bare", "--initial-branch=main")
	fetch := []string{"fetch", "--no-tags", source, "HEAD:refs/heads/main"}
	for _, module := range modules {
		for _, version := range taggedVersions(t, module) {
			ref := tagRef(module, version)
			fetch = append(fetch, ref+":"+ref)
		}
	}
	run(t, bare, "git", fetch...)
	t.Setenv("GIT_CONFIG_COUNT", "1")
	t.Setenv("GIT_CONFIG_KEY_0", "url.file://"+bare+".insteadOf")
	t.Setenv("GIT_CONFIG_VALUE_0", "https://"+library)
	t.Setenv("GONOPROXY", library)
}

// publishZips returns the directory of a file proxy that has every module at
// commit and at its tags, and the pinned versions of the library.
func publishZips(t *testing.T, cache, commit string, pins map[string]string) string {
	t.Helper()
	evictLibrary(t, cache)
	proxy := t.TempDir()
	for _, pin := range pins {
		run(t, proxy, "go", "mod", "download", library+"@"+pin)
	}
	for _, module := range modules {
		for _, version := range taggedVersions(t, module) {
			run(t, proxy, "go", "mod", "download", path.Join(library, module)+"@"+version)
		}
		out := run(t, proxy, "go", "mod", "download", "-json", path.Join(library, module)+"@"+commit)
		var files struct{ Info string }
		require.NoError(t, json.Unmarshal([]byte(out), &files))
		// A proxy also resolves these two queries. Go sends the second only if the module has no tag.
		for _, query := range []string{commit + ".info", "../@latest"} {
			run(t, filepath.Dir(files.Info), "cp", files.Info, query)
		}
	}
	downloads := os.DirFS(filepath.Join(cache, "cache/download", library))
	require.NoError(t, os.CopyFS(filepath.Join(proxy, library), downloads))
	return proxy
}
