package txnrules

import (
	"cmp"
	"container/list"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

// Time is a positive reading of a monotonic clock in milliseconds. It is never stored.
type Time int64

// Timestamp is a wall clock time in milliseconds since 1970, as stored in records.
type Timestamp int64

const (
	// StateBytesMax is the highest Settings.BytesMax.
	StateBytesMax = 128 << 20
	// StateBytesMin is the lowest that leaves room for a transaction with txn.ParticipantsMax
	// participants.
	StateBytesMin = 512 << 10
	// entryBytes is the approximate memory of an ID beyond its record.
	entryBytes = 400
)

// ErrDiskFull rejects a new transactional ID or transaction while Settings.DiskFull is set. It is
// retriable.
var ErrDiskFull = errors.New("the coordinator's disk is full")

// Settings are the inputs that may change at any time.
type Settings struct {
	Enabled    bool          // transactions.enable
	TimeoutMax time.Duration // transaction.max.timeout.ms
	// DiskFull means that the remaining space is reserved for ending the open transactions.
	DiskFull bool
	// BytesMax limits the state: above it, no transaction begins or grows. 0 means StateBytesMax.
	BytesMax int64
}

func (s Settings) bytesMax() int64 { return cmp.Or(s.BytesMax, StateBytesMax) }

// NewIDBytesMax returns the state above which there is no room for a new transactional ID. The rest
// of BytesMax keeps the existing ones working.
func (s Settings) NewIDBytesMax() int64 { return s.bytesMax() / 2 }

// Env is what a Machine needs from outside. The functions must not block or call the Machine.
type Env struct {
	Partition int32      // of __transaction_state
	Term      batch.Term // in which the Machine is loaded
	// PreviousTerm is the highest term in which this process has created an earlier Machine for the
	// partition, or 0.
	PreviousTerm batch.Term
	Settings     func() Settings
	// Random returns uniformly distributed numbers.
	Random func() uint64
	// WallClock may step in either direction.
	WallClock func() Timestamp
	// Accepted returns the last connection that this node has accepted, or 0.
	Accepted func() txn.Connection
}

// Machine holds the transactional IDs of one partition of __transaction_state. It is not safe for
// concurrent use.
type Machine struct {
	env      Env
	entries  map[string]*entry
	byNumber map[txn.Number]*entry // the ongoing and the last transaction of each ID
	open     list.List             // of *ongoing, oldest first
	// finished has the *entry of each owner's finished IDs, in the order of eviction. No list is empty.
	finished map[security.Principal]*list.List
	held     sharedlimit.Ledger[security.Principal] // each owner's records and memory, in bytes
	mark     evictionMark
	timers   timers
	pause    pause

	bytes      int64 // size of LiveRecords
	waiting    int   // requests in all entries
	ending     int   // IDs whose last transaction lacks markers
	committing int   // those of them that committed
	stalled    int   // those of them whose markers have failed for stalledAfter

	dirty       []*entry // for TakeRecords
	markChanged bool     // for TakeRecords
	effects     Effects  // for TakeEffects
	rewriting   []string // the sorted IDs at the start of the current rewrite
}

// entry is a transactional ID.
type entry struct {
	id string
	stored

	bytes     int64              // as counted in Machine.bytes
	holder    security.Principal // the owner for whom Machine.held and Machine.finished have it
	dirty     bool               // in Machine.dirty
	idleSince Time               // the last change; may be negative if that was read from the log
	queued    *list.Element      // in Machine.finished, or nil
	waiting   []*request
	// connectionMin is the oldest connection that may begin, extend or end a transaction.
	connectionMin txn.Connection
	// distrustedMax is the newest connection that may hold a request from before the load, or 0.
	distrustedMax txn.Connection
	due           Time // the key in Machine.timers
	heapIndex     int  // 1-based position in Machine.timers; 0 if no timer is set
}

// stored is the part of an entry that its record holds.
type stored struct {
	pair txn.Pair
	// previous is the pair that a retry may still carry, or txn.NoPair.
	previous txn.Pair
	timeout  time.Duration
	owner    security.Principal // for whom pair.ID was issued
	issuedIn batch.Term         // when pair.ID was issued
	// changed is the time of the last change. While a transaction is ongoing, it is that
	// transaction's start plus its age, so that no step of a wall clock affects the difference.
	changed Timestamp
	// initialized means that no transaction has ended since the last Init.
	initialized bool
	ongoing     *ongoing
	last        *ended
}

// transaction is what the ongoing and the last transaction have in common.
type transaction struct {
	number  txn.Number
	started Timestamp
	// participants are sorted. An ended transaction keeps only those that may lack its marker.
	participants []txn.Participant
}

// ongoing is a transaction without a decision. Only its transaction is stored.
type ongoing struct {
	transaction
	deadline  Time
	ageDue    Time          // when to record its age
	inherited bool          // read from the log
	element   *list.Element // in Machine.open
}

// ended is a transaction with a decision. Its number is 0 if End aborted while nothing was ongoing.
type ended struct {
	transaction
	pair    txn.Pair
	verdict Verdict

	// delivery is not stored, so no response may depend on it. It is nil unless markers are missing.
	delivery *delivery
}

// Verdict is how a transaction ended. The numbers are stored.
type Verdict uint8

// The verdicts. TimedOut is an abort too.
const (
	Committed Verdict = 1
	Aborted   Verdict = 2
	TimedOut  Verdict = 3
)

// New returns an empty Machine. Call Replay for each record of the log, and then FinishReplay.
func New(env Env) *Machine {
	return &Machine{
		env:      env,
		entries:  map[string]*entry{},
		byNumber: map[txn.Number]*entry{},
		finished: map[security.Principal]*list.List{},
	}
}

// lacksMarkers reports whether a participant of the last transaction may lack its marker.
func (e *entry) lacksMarkers() bool { return e.last != nil && len(e.last.participants) > 0 }

// isFinished reports whether e has neither a transaction nor missing markers.
func (e *entry) isFinished() bool { return e.ongoing == nil && !e.lacksMarkers() }

// change notes that the stored state of e has changed.
func (m *Machine) change(now Time, e *entry) {
	e.idleSince = now
	if e.ongoing != nil {
		e.changed = e.ongoing.started + e.age(now)
	} else {
		e.changed = m.env.WallClock()
	}

	m.account(e)
	m.requeue(e)
	m.markDirty(e)
}

func (m *Machine) markDirty(e *entry) {
	if !e.dirty {
		e.dirty = true
		m.dirty = append(m.dirty, e)
	}
}

// account counts the size of e for its owner.
func (m *Machine) account(e *entry) {
	bytes := e.recordBytes()
	if e.bytes == 0 || e.holder != e.owner {
		m.discount(e)
		e.holder = e.owner
		m.held.Add(e.holder, entryBytes)
	}

	m.bytes += bytes - e.bytes
	m.held.Add(e.holder, bytes-e.bytes)
	e.bytes = bytes
}

// discount undoes account and requeue.
func (m *Machine) discount(e *entry) {
	if e.bytes == 0 {
		return
	}

	m.dequeue(e)
	m.bytes -= e.bytes
	m.held.Add(e.holder, -e.bytes-entryBytes)
	e.bytes = 0
}

// Bytes returns the approximate total size of LiveRecords.
func (m *Machine) Bytes() int64 { return m.bytes }

func (m *Machine) stateBytes() int64 { return m.held.Total() }

// IDs returns all transactional IDs, sorted.
func (m *Machine) IDs() []string { return slices.Sorted(maps.Keys(m.entries)) }

// Effects are what the caller must do once the records up to now are committed.
type Effects struct {
	// Markers are to be sent, each once, and their results passed to MarkerDone.
	Markers []Delivery
	// Decisions are for metrics and the operator log.
	Decisions []Decision
	// Evictions is the number of evicted IDs.
	Evictions int
	// Reached has an event for each request that has evicted IDs or got txn.ErrFull.
	Reached []sharedlimit.Event
}

// Decision is the end of a transaction.
type Decision struct {
	TransactionalID string
	Pair            txn.Pair
	Verdict         Verdict
	Timeout         time.Duration
	// Fenced means that an Init has aborted the transaction, not its producer.
	Fenced bool
}

// TakeEffects returns the effects since the last call.
func (m *Machine) TakeEffects() Effects {
	effects := m.effects
	m.effects = Effects{}
	return effects
}
