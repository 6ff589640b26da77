package redisstore

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/pubsub"
	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/restart"
	"github.com/lock/lock/internal/weakmap"
)

// Unless the Locker has WithGracePeriod, every acquire is a script that checks
// whether the server has just restarted: see lua/lib/restart.lua.

// restartNotes is what the refusals of that check have revealed about a client's servers.
type restartNotes struct {
	used      atomic.Bool // byPrimary has an entry
	byPrimary sync.Map    // from an address to its latest *restartNote
	warned    atomic.Bool // see Store.warned
}

// notesByHub shares the notes among all Stores of a client, as its Hub is. Otherwise a
// program that makes a Locker per call would cause a denial and a warning each time.
var notesByHub weakmap.Map[pubsub.Hub, restartNotes]

// A restartNote records when a server first refused in a certain way.
type restartNote struct {
	runID string // of a server in a pause; empty if the server does not report its uptime
	since time.Time
}

// pauseLeft returns how much longer the server can be in a pause of that length, whatever
// uptime it reports. The extra second covers rounding, so a correct uptime ends it first.
func (n *restartNote) pauseLeft(pause time.Duration) time.Duration {
	return pause + time.Second - time.Since(n.since)
}

// restartNoteFor returns the note on key's primary, or nil.
func (s *Store) restartNoteFor(key *driver.Key) *restartNote {
	if !s.restarts.used.Load() {
		return nil
	}
	found, _ := s.restarts.byPrimary.Load(s.Primary(key.Lock))
	note, _ := found.(*restartNote)
	return note
}

func (s *Store) addRestartNote(key *driver.Key, runID string) *restartNote {
	note := &restartNote{runID: runID, since: time.Now()}
	s.restarts.byPrimary.Store(s.Primary(key.Lock), note)
	s.restarts.used.Store(true)
	return note
}

func checksRestart(key *driver.Key) bool { return restart.CheckOf(key) != nil }

// dropUnusableCheck turns key's check off if its primary has lately reported no uptime,
// because each denial counts in the ACL log. The server is asked again after a while, so
// that a repaired ACL takes effect without a deployment.
func (s *Store) dropUnusableCheck(key *driver.Key) {
	if note := s.restartNoteFor(key); note != nil && note.runID == "" && time.Since(note.since) < refusal.Long {
		restart.SetCheck(key, nil)
	}
}

// pauseArg returns the argument with which a script refuses after a loss of data: the
// restart check if key has one, and otherwise the grace period in ms.
func (s *Store) pauseArg(key *driver.Key, grace gracePeriod) any {
	check := restart.CheckOf(key)
	if check == nil {
		return grace.ms
	}
	arg := &checkArg{pause: check.Pause, created: s.created}
	if note := s.restartNoteFor(key); note != nil && note.pauseLeft(check.Pause) <= 0 {
		arg.knownID = note.runID
	}
	return arg
}

// checkArg is the argument that lua/lib/restart.lua describes. It takes the Store's age only
// when the command is written, or a wait for a connection would make the Store seem younger.
type checkArg struct {
	pause   time.Duration
	created time.Time
	knownID string
	buf     [24]byte // saves an allocation
}

func (a *checkArg) appendTo(text []byte) []byte {
	text = append(strconv.AppendInt(text, a.pause.Milliseconds(), 10), ' ')
	text = append(strconv.AppendInt(text, time.Since(a.created).Milliseconds(), 10), ' ')
	return append(text, a.knownID...)
}

// MarshalBinary is called by go-redis when it writes the command.
func (a *checkArg) MarshalBinary() ([]byte, error) { return a.appendTo(a.buf[:0]), nil }

// MarshalText returns the text, for hooks that log arguments as JSON.
func (a *checkArg) MarshalText() ([]byte, error) { return a.appendTo(nil), nil }

// String returns the text, for hooks that print arguments.
func (a *checkArg) String() string { return string(a.appendTo(nil)) }

// errNoUptime means that the command did nothing, and must be repeated without the check.
var errNoUptime = errors.New("the server does not report its uptime to scripts")

// readRestartRefusal returns the error for a refusal by lua/lib/restart.lua, and nil for
// any other reply.
func (s *Store) readRestartRefusal(reply any, key *driver.Key) error {
	list, _ := reply.([]any)
	check := restart.CheckOf(key)
	switch {
	case check == nil:
	case len(list) == 2 && list[0] == "no uptime":
		s.addRestartNote(key, "")
		reason := fmt.Sprint(list[1])
		if !isMiniredis(reason, "server") && !s.warned.Swap(true) {
			go observe.Warn(check.Logger, "lock: a restart of Redis can admit a second holder, because scripts "+
				"cannot read INFO; allow that command, or set WithGracePeriod(0) to accept the risk", "error", reason)
		}
		return errNoUptime
	case len(list) == 3 && list[0] == "restart":
		ms, _ := list[1].(int64)
		runID, _ := list[2].(string)
		if ms <= 0 || runID == "" {
			return Unexpected(reply)
		}
		note := s.restartNoteFor(key)
		if note == nil || note.runID != runID {
			note = s.addRestartNote(key, runID)
		}
		left := min(time.Duration(ms)*time.Millisecond, note.pauseLeft(check.Pause).Truncate(time.Millisecond))
		return fmt.Errorf("%w: %w", &driver.GracePeriodError{Remaining: max(left, time.Millisecond)}, restart.ErrRestarted)
	}
	return nil
}

// isMiniredis reports whether text is how miniredis refuses a section of INFO.
func isMiniredis(text, section string) bool {
	return strings.HasSuffix(text, "section ("+section+") is not supported")
}
