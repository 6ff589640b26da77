package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/transport"
)

const (
	// sayFailingAfter is how long tries fail before that is logged.
	sayFailingAfter = 10 * time.Second

	// A waiter that has tried to listen in vain asks instead for a while: for four times as long after each time.
	minDeaf = 50 * time.Millisecond
	maxDeaf = 5 * time.Second
)

// Contend tries again and again until the lock is granted, ctx ends, or trying is of no use. err is what the last try has said, or
// nil where another has given up the attempt. With once, as for TryAcquire, one more try is made at most: only if it may find out
// what became of the last. The error is the last word that is known of the lock.
func (a *attempt) Contend(ctx context.Context, once bool, err error) (*lease.Lease, error) {
	if err == nil && time.Until(a.nextTry) > 0 { // there is time to begin to listen
		soon, cancel := context.WithDeadline(ctx, a.nextTry)
		a.listen(soon)
		cancel()
	}
	for again := false; ; again = true {
		if err != nil {
			if a.lastWord != nil && errors.Is(err, ctx.Err()) && !errors.Is(err, driver.ErrUnknown) {
				return nil, a.lastWord // nothing was sent after that word
			}
			before := a.lastWord
			a.lastWord, a.others = err, contention{} // what was known of others is old
			if again && once && errors.Is(before, driver.ErrHeld) && harmless(err) {
				return nil, before // it was asked only for who that is
			}
			if isFinal(ctx, err) || a.want.Once && errors.Is(err, driver.ErrDone) || once && (again || !a.canAsk(err)) {
				return nil, err
			}
			a.tell(forOthers(ctx, err, before))
			a.nextTry = time.Now().Add(a.pauseAfter(ctx, once))
		}
		if !a.sleep(ctx) && (a.lastWord != nil || !a.want.MayTry()) {
			return nil, a.word(ctx)
		}
		a.wordBefore = a.lastWord
		var l *lease.Lease
		if l, err = a.try(ctx); err == nil {
			return l, nil
		}
	}
}

// tell shows the last word to those who wait behind and, if tries fail for long, to the log.
func (a *attempt) tell(word error) {
	a.complain()
	if !a.beside {
		a.Show(a.want.Key.Lock, word)
	}
}

// harmless tells whether a try has certainly had no effect, and its error may be left unsaid.
func harmless(err error) bool {
	_, panicked := transport.Panicked(err)
	return !panicked && !errors.Is(err, driver.ErrUnknown) && !errors.Is(err, driver.ErrHeld)
}

// isFinal tells whether no further try is of use, or wanted.
func isFinal(ctx context.Context, err error) bool {
	_, panicked := transport.Panicked(err)
	return panicked || driver.IsPermanent(err) || ctx.Err() != nil
}

// canAsk tells whether a further try may find out what became of one that ended with err. It can't if the Store has given the token
// back by itself. A try that only has the refusal of a SET may find out who holds the lock: those who use WithOwner want to know.
func (a *attempt) canAsk(err error) bool {
	wantsOwner := a.want.Terms.Owner != "" && a.holder == "" && errors.Is(err, driver.ErrHeld)
	return wantsOwner || errors.Is(err, driver.ErrUnknown) && a.request.Resent
}

// complain logs, once a minute at most, that tries fail on and on. That another holds the lock is no failure.
func (a *attempt) complain() {
	switch {
	case errors.Is(a.lastWord, driver.ErrHeld):
		a.failingSince = time.Time{}
		return
	case a.failingSince.IsZero():
		a.failingSince = time.Now()
	}
	a.failing.Add()
	if time.Since(a.failingSince) >= sayFailingAfter {
		if n, due := a.failing.Due(); due {
			go observe.Warn(a.want.Logger, "lock: cannot acquire, still trying", "name", a.want.Name, "error", a.lastWord, "tries", n)
		}
	}
}

// pauseAfter returns how long to sleep after a try. Who finds the lock held begins to listen, and tries again at once: the release
// may have come in between.
func (a *attempt) pauseAfter(ctx context.Context, once bool) time.Duration {
	switch {
	case once && errors.Is(a.lastWord, driver.ErrHeld):
		return 0
	case once || !errors.Is(a.lastWord, driver.ErrHeld):
		return a.pause.Next(0)
	case a.request.Place != "":
		a.waited.Store(time.Now().UnixNano())
		if a.deaf {
			a.listenToo(ctx)
			return a.pause.Polling(a.changed, a.remaining)
		}
		return a.pause.Queued(a.ahead, a.remaining)
	case a.attends && a.request.Token == "": // it has lost its place, and gets another
		return 0
	case a.attends, a.stop != nil && a.requeueDue(): // leave the wait queue, or return to it
		if a.attends && a.deaf { // a queue entry would be of no use
			a.requeue = time.Now().Add(transport.LongRefusal)
		}
		a.StopListening()
		if a.listen(ctx) {
			return 0
		}
		return a.pause.Next(a.remaining)
	case a.stop != nil:
		return a.pause.Subscribed(a.remaining)
	case a.listen(ctx):
		return 0
	default:
		return a.pause.Next(a.remaining)
	}
}

// requeueDue reports whether a waiter that bypasses the queue should try it again.
func (a *attempt) requeueDue() bool { return !a.requeue.IsZero() && !time.Now().Before(a.requeue) }

// sleep waits for nextTry or a release. It returns false if ctx has ended; nextTry then stays for whoever takes the attempt over.
func (a *attempt) sleep(ctx context.Context) bool {
	d := time.Until(a.nextTry)
	if d <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case g := <-a.grants:
		if g.Token != a.request.Token { // another waiter's, or an earlier one
			return a.sleep(ctx)
		}
		a.granted = &g
	case <-a.woken:
		a.nextTry, a.others.StoodBack = time.Time{}, 0
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// wake gives a reason to try.
func (a *attempt) wake() {
	select {
	case a.woken <- struct{}{}:
	default: // one is enough
	}
}

// attend begins to hear of grants to those who wait in line. With ready it does so only if nothing has to be sent for that.
func (a *attempt) attend(ctx context.Context, ready bool) error {
	stop, err := a.Queuer.Attend(ctx, a.want.Key, ready, func(g driver.Grant) {
		if g.Token != "" {
			select {
			case a.grants <- g:
				return
			default: // there are others that nobody has looked at: a try will tell
			}
		} else if g.Lasts > 0 {
			time.AfterFunc(g.Lasts, a.wake)
			return
		}
		a.wake()
	})
	if err == nil {
		a.stop, a.attends = stop, true
	}
	return err
}

// listen begins to listen for releases, and tells whether it does.
func (a *attempt) listen(ctx context.Context) bool {
	switch {
	case a.stop != nil:
		return true
	case time.Now().Before(a.listenFrom):
		return false
	}
	if a.requeueDue() {
		a.requeue = time.Time{}
		if a.unsettled.Sends == 0 { // the token's version may say that it ignores the queue
			a.request.Token, a.request.Resent = "", false
		}
	}
	var noTurns error
	if a.Queuer != nil && a.requeue.IsZero() {
		if noTurns = a.attend(ctx, false); noTurns == nil {
			return true
		}
		if !errors.Is(noTurns, errors.ErrUnsupported) { // it may take turns soon
			a.isDeaf(ctx)
			return false
		}
		ttl := transport.RefusalRemaining(noTurns)
		a.noQueue.Add(a.want.Key.Lock, noTurns, ttl)
		a.requeue = time.Now().Add(ttl)
	}
	stop, err := a.Store.Listen(ctx, a.want.Key, func(from string) {
		if from != a.ID { // else the turn is passed on within the process
			a.wake()
		}
	})
	if err == nil {
		a.stop = stop
		if noTurns != nil {
			a.fellBack(&a.noTurns, noTurns, "lock: processes take no turns, and chance decides who is next")
		}
		return true
	}
	a.isDeaf(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		a.fellBack(&a.notWoken, err, "lock: waiters are not woken, but ask again a few times a second")
	}
	return false
}

// fellBack tells the observer that Redis refuses something to this waiter, and logs it once in a process.
func (a *attempt) fellBack(logged *atomic.Bool, why error, message string) {
	if a.want.Observer != nil {
		a.want.Observer.FellBack(why)
	}
	if !logged.Swap(true) {
		go observe.Warn(a.want.Logger, message, "name", a.want.Name, "error", why)
	}
}

// isDeaf says that listening has failed, unless ctx has ended that.
func (a *attempt) isDeaf(ctx context.Context) {
	if ctx.Err() == nil {
		a.deafFor = min(max(4*a.deafFor, minDeaf), maxDeaf)
		a.listenFrom = time.Now().Add(a.deafFor)
	}
}

// listenToo listens to releases beside standing in line: the holder is of a version that has no queue, or of another library.
func (a *attempt) listenToo(ctx context.Context) {
	if a.alsoEnd != nil || time.Now().Before(a.listenFrom) {
		return
	}
	stop, err := a.Store.Listen(ctx, a.want.Key, func(string) { a.wake() })
	if err != nil {
		a.isDeaf(ctx)
		return
	}
	a.alsoEnd = stop
}

// StopListening ends listening, as the lock was granted.
func (a *attempt) StopListening() {
	if a.alsoEnd != nil {
		a.alsoEnd()
		a.alsoEnd = nil
	}
	if a.stop != nil {
		a.stop()
		a.stop, a.attends = nil, false
	}
}

// Close ends an attempt that nobody goes on with.
func (a *attempt) Close() {
	a.StopListening()
	a.giveBack()
}

func (a *attempt) giveBack() {
	r := &a.request
	ask := driver.ReleaseRequest{Key: r.Key, Token: r.Token, TTL: r.TTL, Unanswered: r.Unanswered, Place: r.Place}
	if r.Place == "" {
		a.GiveBack(ask, a.unsettled, a.want.Observer)
		return
	}
	a.unsettled.Last = time.Now() // it may be granted the lock until it has left the line
	a.contender.giveBack(ask, a.unsettled, !a.heard.Time.IsZero(), a.want.Observer)
}

// Adopt makes the caller go on where another has given up: with the same token, if that is what the caller would have asked for.
func (a *attempt) Adopt(w *Params, o contention) {
	if t := a.want.Terms; t.TTL != w.Terms.TTL || t.Fence != w.Terms.Fence || t.Owner != w.Terms.Owner || a.request.From != w.From {
		a.giveBack()
		fresh := a.attempt(w)
		a.request, a.unsettled, a.wordBefore, a.lastUnknown = fresh.request, fresh.unsettled, nil, nil
		a.granted, a.heard = nil, fresh.heard
	}
	a.want, a.others = *w, o
}

// Beside says that the attempt is made beside a line of waiters.
func (a *attempt) Beside() { a.beside = true }

// Leave prepares the attempt for the next, as its caller gives up, and returns what the next may be told of the last try.
func (a *attempt) Leave(ctx context.Context) (lastWord error) {
	before := forOthers(ctx, a.wordBefore, nil)
	a.lastWord, a.wordBefore = forOthers(ctx, a.lastWord, before), before
	a.lastUnknown = forOthers(ctx, a.lastUnknown, nil)
	return a.lastWord
}

// errNotWaitedFor is what others are told of a command whose caller has left.
var errNotWaitedFor = fmt.Errorf("%w: an earlier command was not waited for", driver.ErrUnknown)

// forOthers is what those who wait behind a caller are told of its last try: what Redis said, and nothing of the caller's own
// context, nor of a panic that will reach that caller. before is what was known before that try.
func forOthers(ctx context.Context, err, before error) error {
	_, panicked := transport.Panicked(err)
	switch {
	case err == nil || !panicked && !errors.Is(err, ctx.Err()):
		return err
	case errors.Is(err, driver.ErrUnknown):
		return errNotWaitedFor
	default:
		return before
	}
}

// word is the error of one who gives up without another try.
func (a *attempt) word(ctx context.Context) error {
	if a.lastWord == nil {
		return errwrap.Context(ctx)
	}
	return a.lastWord
}

// Explain adds to err, the last word of an attempt, why the waiting has ended, if a context did that: the caller's, or waiting,
// which is that of WithMaxWait, and which the caller never sees. Where it cut a command off, that says nothing of Redis, so what
// went wrong before is added; but not that another held the lock, as that may have changed. a is nil if nothing was tried.
func (a *attempt) Explain(caller, waiting context.Context, err error) error {
	if _, panicked := transport.Panicked(err); panicked {
		return err // it goes on to the caller
	}
	if a == nil {
		a = &attempt{}
	}
	if a.unsettled.Sends > 0 && a.lastUnknown != nil && !errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrUnknown) {
		err = fmt.Errorf("%w; before: %w", err, a.lastUnknown) // and that try may have taken the lock
	}
	if waiting.Err() == nil {
		return err
	}
	if a.dequeued && errors.Is(a.wordBefore, driver.ErrHeld) {
		err = fmt.Errorf("%w; %w", driver.ErrHeld, err)
	}
	cut := errors.Is(err, waiting.Err())
	switch {
	case caller.Err() != nil:
		err = errwrap.WithContext(caller, err)
	case cut && errors.Is(err, driver.ErrUnknown):
		err = fmt.Errorf("%w: no answer within the time of WithMaxWait", driver.ErrUnknown)
	case cut:
		err = errors.New("no attempt got through within the time of WithMaxWait")
	}
	if cut && a.wordBefore != nil && !errors.Is(a.wordBefore, driver.ErrHeld) {
		err = fmt.Errorf("%w; before: %w", err, a.wordBefore)
	}
	return err
}
