package letterlog

import (
	"context"
	"maps"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// State is what has become of a dead letter. If several apply, the highest counts. The numbers are sent
// between nodes and to clients.
type State uint8

// The values of State.
const (
	// Unknown means that the partition has no such dead letter.
	Unknown State = iota
	Open
	// Superseded is open too, but a later dead letter names the same hold. A reset or a restore has then
	// started the record anew, or has given its offset to another record.
	Superseded
	Skipped
	Retried
)

// IsOpen reports whether a dead letter is neither retried nor skipped.
func (s State) IsOpen() bool { return s == Open || s == Superseded }

// PageEvents is the number of events from which a Page takes no further record.
const PageEvents = 8000

// Page is a part of a log. The zero value stands for a retry topic that does not exist.
type Page struct {
	// Start and End are the log's first offset and its high watermark, and Next is where the page ends.
	Start, Next, End batch.Offset
	History          History
	Events           []Event
}

// History changes whenever a log may have replaced records that were read before: with a new topic, or
// with a new leader after an operator has accepted a loss.
type History struct {
	Topic [16]byte
	Term  batch.Term
}

// ScanFunc returns the page that begins at from, or at the log's start if that is higher. Next must be
// above from unless it has reached End.
type ScanFunc func(ctx context.Context, log Log, from batch.Offset) (Page, error)

// Ledger has the state of a group's dead letters in one partition of the dead-letter topic. The zero value
// has read nothing. It is not safe for concurrent use.
type Ledger struct {
	// Only, unless nil, has the dead letters to keep, by their own ID or that of their hold. The others are
	// Unknown.
	Only map[ID]bool

	letters map[ID]entry
	// holds has the newest dead letter of each hold.
	holds map[ID]ID
	open  int64
	// repeatedBelow is 1 more than the lowest offset of a dead letter that has a later copy, or 0.
	repeatedBelow batch.Offset
	// read has the last page of each Log, without its events.
	read [2]Page
}

type entry struct {
	offset batch.Offset
	// state is what the dead-letter topic shows, and copied means that the retry topic has the record.
	state  State
	copied bool
}

func (e entry) current() State {
	if e.copied {
		return Retried
	}
	return e.state
}

// State returns the state of a dead letter.
func (l *Ledger) State(id ID) State { return l.letters[id].current() }

// LetterOf returns the newest dead letter of a hold, or zero.
func (l *Ledger) LetterOf(hold ID) ID { return l.holds[hold] }

// Open returns the number of open dead letters.
func (l *Ledger) Open() int64 { return l.open }

// Len returns the number of entries, which take up to about 64 bytes each.
func (l *Ledger) Len() int { return len(l.letters) + len(l.holds) }

// Start returns the first offset of a log, as of the last update.
func (l *Ledger) Start(log Log) batch.Offset { return l.read[log].Start }

// Update reads what both logs have gained. After an error the ledger must not be used, but another Update
// continues where this one has stopped.
func (l *Ledger) Update(ctx context.Context, scan ScanFunc) error {
	if err := l.updateLetters(ctx, scan); err != nil {
		return err
	}

	// Without dead letters no retry matters, however many there are.
	for len(l.letters) > 0 {
		from := l.read[Retries].Next
		page, err := scan(ctx, Retries, from)
		if err != nil {
			return err
		}
		if last := l.read[Retries]; from > 0 && (page.History != last.History || page.Start != last.Start) {
			l.forgetRetries()
			continue
		}

		// A retry is kept only with its dead letter, which may have been written since the last read.
		if len(page.Events) > 0 {
			if err := l.updateLetters(ctx, scan); err != nil {
				return err
			}
			if l.read[Retries].Next != from { // the ledger has started anew
				continue
			}
		}

		l.apply(Retries, page)
		if page.Next >= page.End {
			break
		}
	}
	return nil
}

func (l *Ledger) updateLetters(ctx context.Context, scan ScanFunc) error {
	for {
		last := l.read[Letters]
		page, err := scan(ctx, Letters, last.Next)
		if err != nil {
			return err
		}

		// A later copy has inherited the state of a deleted one, which a new ledger would not see.
		inherited := l.repeatedBelow > 0 && page.Start >= l.repeatedBelow
		if last.Next > 0 && page.History != last.History || inherited {
			*l = Ledger{Only: l.Only}
			continue
		}

		if page.Start > last.Start {
			l.forgetLetters(page.Start)
		}
		l.apply(Letters, page)
		if page.Next >= page.End {
			return nil
		}
	}
}

func (l *Ledger) apply(log Log, page Page) {
	for _, event := range page.Events {
		switch e, known := l.letters[event.ID]; {
		case event.State == Open:
			l.addLetter(event)
		case !known: // the dead letter is deleted, or in another partition
		case log == Retries:
			e.copied = true
			l.put(event.ID, e)
		default:
			e.state = max(e.state, event.State)
			l.put(event.ID, e)
		}
	}

	page.Events = nil
	l.read[log] = page
}

func (l *Ledger) addLetter(event Event) {
	if l.Only != nil && !l.Only[event.ID] && !l.Only[event.Hold] {
		return
	}
	if l.letters == nil {
		l.letters = map[ID]entry{}
		l.holds = map[ID]ID{}
	}

	// A second copy keeps the state of the first.
	e, copied := l.letters[event.ID]
	if copied && (l.repeatedBelow == 0 || e.offset < l.repeatedBelow) {
		l.repeatedBelow = e.offset + 1
	}
	e.offset = event.Offset
	e.state = max(e.state, Open)
	l.put(event.ID, e)
	if copied || event.Hold == (ID{}) {
		return
	}

	if older, found := l.letters[l.holds[event.Hold]]; found {
		older.state = max(older.state, Superseded)
		l.put(l.holds[event.Hold], older)
	}
	l.holds[event.Hold] = event.ID
}

// put replaces an entry, and keeps the count of the open ones.
func (l *Ledger) put(id ID, e entry) {
	if l.State(id).IsOpen() {
		l.open--
	}
	if e.current().IsOpen() {
		l.open++
	}
	l.letters[id] = e
}

// forgetLetters removes the dead letters below an offset.
func (l *Ledger) forgetLetters(start batch.Offset) {
	maps.DeleteFunc(l.letters, func(_ ID, e entry) bool {
		if e.offset < start && e.current().IsOpen() {
			l.open--
		}
		return e.offset < start
	})
	maps.DeleteFunc(l.holds, func(_, id ID) bool { return l.State(id) == Unknown })
}

// forgetRetries makes the next update read the retry topic from its start. The result is then the same as
// that of a new Ledger, also after a trim.
func (l *Ledger) forgetRetries() {
	for id, e := range l.letters {
		e.copied = false
		l.put(id, e)
	}
	l.read[Retries] = Page{}
}
