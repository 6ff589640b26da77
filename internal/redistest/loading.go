package redistest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// maxLoad is how long a slow restart lasts at least, unless the test ends it.
const maxLoad = 2 * time.Minute

// RestartSlowly is [Server.Restart] for a server with much data. It returns while
// the server is still loading, and the load goes on until finish is called. The
// server then has the same data as after Restart.
//
// finish fails the test if the load has already ended. So whatever a test has seen
// before that call has happened during the load.
func (s *Server) RestartSlowly(tb testing.TB) (finish func()) {
	tb.Helper()
	s.Kill()
	if err := s.startLoading(); err != nil {
		tb.Fatal("redistest: slow restart:", err)
	}
	return func() {
		tb.Helper()
		if err := s.finishLoading(); err != nil {
			tb.Fatal("redistest: slow restart:", err)
		}
	}
}

// startLoading starts the server on a copy of its data file that begins with
// padding. The padding consists of empty sets with long names. The server skips them,
// but sleeps after each.
func (s *Server) startLoading() (err error) {
	// A loading server replies each time that it has read this many bytes.
	size, delay := 1<<10, 10*time.Millisecond
	args := []string{"--loading-process-events-interval-bytes", strconv.Itoa(size)}
	if s.Kind == Redis6 { // it lacks that setting
		size, delay, args = 2<<20, 100*time.Millisecond, nil
	}
	args = append(args, "--rdbchecksum", "no", "--key-load-delay", fmt.Sprint(delay.Microseconds()))

	path := s.dataFile()
	data, err := os.ReadFile(path)
	existed := err == nil
	if !existed && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	defer func() { // the server keeps reading the copy that it has opened
		if err = errors.Join(err, os.Remove(path)); existed {
			err = errors.Join(err, os.WriteFile(path, data, 0o600))
		}
	}()
	if err := writePadded(path, data, int(maxLoad/delay), size); err != nil {
		return err
	}
	return s.startWith(args, []string{loadingReply})
}

const loadingReply = "-LOADING"

// finishLoading lets the server load the rest at full speed.
func (s *Server) finishLoading() error {
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	if err := ping(ctx, s.addr, []string{loadingReply}); err != nil {
		return fmt.Errorf("the load has ended too soon: %w", err)
	}
	if s.Kind == Redis6 { // it refuses CONFIG SET while it loads
		s.Kill()
		return s.start()
	}
	if err := s.do(ctx, "CONFIG", "SET", "key-load-delay", 0); err != nil {
		return err
	}
	return poll(ctx, func() error { return ping(ctx, s.addr, readyReplies) })
}

// dataFile returns the first file that the server loads when it starts.
func (s *Server) dataFile() string {
	conf, _ := os.ReadFile(filepath.Join(s.dir, confFile))
	if !strings.Contains(string(conf)+strings.Join(s.argv, " "), "appendonly yes") {
		return filepath.Join(s.dir, "dump.rdb")
	}
	dir := filepath.Join(s.dir, "appendonlydir")
	manifest, _ := os.ReadFile(filepath.Join(dir, "appendonly.aof.manifest"))
	for line := range strings.Lines(string(manifest)) { // "file NAME seq 1 type b" names the base
		if fields := strings.Fields(line); slices.Contains(fields, "b") {
			return filepath.Join(dir, fields[1])
		}
	}
	return filepath.Join(s.dir, "appendonly.aof") // Redis 6.2 has a single file
}

// These are parts of the RDB format.
const (
	rdbHeader = "REDIS0009"
	rdbSet    = "\x02\x80" // followed by a name's 32-bit length, the name, and the number of members
	rdbEnd    = "\xff\x00\x00\x00\x00\x00\x00\x00\x00"
)

// writePadded writes data to a file, after the given number of empty sets with names
// of size bytes. data is a snapshot or an append-only file, and may be empty.
func writePadded(path string, data []byte, sets, size int) error {
	if !bytes.HasPrefix(data, []byte("REDIS")) && !bytes.HasPrefix(data, []byte("VALKEY")) {
		data = slices.Concat([]byte(rdbHeader+rdbEnd), data) // commands may follow a snapshot
	}
	set := binary.BigEndian.AppendUint32([]byte(rdbSet), uint32(size))
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = f.Write(data[:len(rdbHeader)])
	for ; sets > 0 && err == nil; sets-- {
		if _, err = f.Write(set); err == nil {
			_, err = f.Seek(int64(size)+1, io.SeekCurrent) // the rest is zeros, which take no space as a hole
		}
	}
	if err == nil {
		_, err = f.Write(data[len(rdbHeader):])
	}
	return errors.Join(err, f.Close())
}
