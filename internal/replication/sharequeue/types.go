package sharequeue

import (
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// Session names a share session. A process never uses an ID twice.
type Session struct {
	Group string
	ID    uint64
}

// Holder is a session's member, which all partitions of the node share. Its methods are called on
// their goroutines, and must not block.
type Holder interface {
	// AddLocks changes Locks, the number of locked records that the node has sent to the member.
	AddLocks(n int64)
	Locks() int64
	// NoteExpiry is called when a lock of that duration has expired.
	NoteExpiry(lockDuration time.Duration)
	// Paused returns the total time for which the member could not acknowledge, through no fault of
	// its own. It never decreases, and does not count against a lock.
	Paused() time.Duration
	// Excused reports that the member's locks end without a fault of their records, which are then not
	// exhausted.
	Excused() bool
}

// noHolder is the Holder of a session without one.
type noHolder struct{}

func (noHolder) AddLocks(int64)           {}
func (noHolder) Locks() int64             { return 0 }
func (noHolder) NoteExpiry(time.Duration) {}
func (noHolder) Paused() time.Duration    { return 0 }
func (noHolder) Excused() bool            { return false }

// Mode says which records a fetch takes. Only a member that is reserved for last attempts gets one,
// and it reserves itself upon an invitation; see lastattempts.go.
type Mode uint8

// The modes of a fetch.
const (
	// Ordinary takes all records but last attempts.
	Ordinary Mode = iota
	// InviteIfIdle is Ordinary, and takes an invitation while its member has no locks.
	InviteIfIdle
	// Invite is Ordinary, and takes any invitation.
	Invite
	// Reserved takes one last attempt, and ends at once if none waits.
	Reserved
)

// Fetch asks for a turn to read. It replaces the session's previous Fetch.
type Fetch struct {
	Session
	// Holder is the same in all fetches of a session. It may be nil if their Mode is Ordinary.
	Holder Holder
	Mode   Mode
	// Added means that the session has just added the partition. Its group may have been reset since
	// it last had it, so the leader asks the coordinator first.
	Added bool
	// Principal is the session's. It counts as the holder of its group's place in the partition.
	Principal string
	// MaxRecords is the number of records that the fetch wants, at least 1.
	MaxRecords int
	// MaxWait is how long the leader keeps the fetch. It is considered once even if that is 0.
	MaxWait time.Duration
	// Offer is called at most once with HeldBack, and at most once with anything else, which ends the
	// wait. It runs on the partition's goroutine and must not block. It returns false if the fetch has
	// ended. A fetch that takes a turn must call Acquire, even if it reads nothing.
	Offer func(Offer) bool
}

// Offer is what a waiting fetch is told. One of Turn, HeldBack, Invited, NoLastAttempt and Err is set.
type Offer struct {
	// Turn has the offsets to read. The fetch may keep it.
	Turn share.Ranges
	// Secret, if it exists, asks for the keys of the turn's records. Such a turn can have more records
	// than the fetch wants, because the leader passes over those whose key has an earlier one.
	Secret share.Secret
	// LastAttempt means that the turn is for a Reserved fetch.
	LastAttempt bool
	// ReadCommitted means that the turn must be read as a read_committed consumer would.
	ReadCommitted bool
	// HeldBack means that records are waiting, and that the member could get them by acknowledging
	// its own. The fetch goes on waiting.
	HeldBack bool
	// Invited means that a last attempt waits. If the member has locks on any node, it should get no
	// records for up to Drain, so that it becomes idle.
	Invited bool
	Drain   time.Duration
	// NoLastAttempt means that a Reserved fetch cannot have one.
	NoLastAttempt bool
	// Err is share.ErrNotLeader or share.ErrTooManyGroups.
	Err error
}

// Acquisition asks for the locks of records that a fetch has read.
type Acquisition struct {
	Session
	// Read is the offsets that the read has covered. It is empty if the read has found no batch.
	Read share.Ranges
	// Records has the ranges of Read that hold records to deliver. None spans two batches or two ranges
	// of Read. The other offsets of Read are finished, so the read must have proved that they have no record.
	Records share.Ranges
	// Secret is that of the turn. If it exists, Keys has one hash for each offset of Records.
	Secret share.Secret
	Keys   []share.KeyHash
	// Undecodable, unless it is empty, has offsets of the turn that follow Read, and whose keys cannot be
	// decoded.
	Undecodable share.Range
	// MaxRecords is the number of records to lock. Without Exact, the last range is locked to its end.
	MaxRecords int
	Exact      bool
	// LastAttempt is that of the turn.
	LastAttempt bool
	// Done is called once, on the partition's goroutine, and must not block. It gets the ascending
	// records once their delivery is committed, or none, or share.ErrNotLeader. If it returns false,
	// the records will not be sent, and are available again at once.
	Done func([]share.Acquired, error) bool
}

// Acknowledgment has a request's acknowledgments for one partition. All apply, or none.
type Acknowledgment struct {
	Session
	// Acks ascend, and do not overlap.
	Acks []share.Ack
	// Done is called once, on the partition's goroutine, and must not block. It gets nil once the
	// acknowledgments are committed, or share.ErrNotLocked, share.ErrDiskFull or share.ErrNotLeader.
	Done func(error)
}

// Host is the node, as the share groups of one partition see it. No method may block. Each calls its
// function exactly once, within some seconds and on any goroutine, and that function does not block.
type Host interface {
	// Settings returns the current settings of a group with these defaults. It is called for every request.
	Settings(group string, defaults settings.ShareDefaults) share.Settings
	// Join returns the coordinator's committed position for the group, and the group's defaults. If there
	// is no position and a member subscribes to the topic, it stores one by share.auto.offset.reset. Parked
	// means that the position has been parked before, so the group may have given way.
	Join(group string, done func(share.Reported, error))
	// Report passes the group's committed position to the coordinator, and returns the one that the
	// coordinator has afterward. It never stores a new state ID.
	Report(group string, p share.Position, done func(share.Position, error))
	// Park is Report for a group without unfinished records. parked means that no member subscribes to
	// the topic, and that the coordinator has committed p and will never lower its offset.
	Park(group string, p share.Position, done func(_ share.Position, parked bool, _ error))
	// GroupsMax returns the limit on the groups that the partition keeps state for; see places.go.
	GroupsMax() int
	// LogLimit logs that a group is rejected because of GroupsMax.
	LogLimit(group string, reached sharedlimit.Event)
	// WriteDeadLetters commits dead letters, and may be repeated for the same records. Those of the
	// records below written are committed, also after an error.
	WriteDeadLetters(letters share.DeadLetters, done func(written batch.Offset, err error))
	// Count adds to the node's counter for a group and an outcome.
	Count(group string, outcome share.Outcome, records int64)
	// Time returns the time of day, which the nodes roughly agree on.
	Time() time.Time
	// Budget returns the one that all partitions of the node share.
	Budget() *Budget
}

// Partition is the replica that runs a Leader. Only Post and After are called on other goroutines.
type Partition interface {
	// Committed returns the state after the applied frames.
	Committed() *sharestate.State
	// MetadataStale reports that the topic's and the groups' settings may be out of date.
	MetadataStale() bool
	// ClaimSpace reports whether this many bytes may be written.
	ClaimSpace(bytes int) bool
	// Propose adds a frame to the log. It calls committed later, after the frame is applied, unless
	// the Leader is closed first. If the proposal is dropped, it closes the Leader.
	Propose(f sharestate.Frame, committed func(now time.Time))
	// Post runs task before a later Leader.EndStep, unless the Leader is closed first.
	Post(task func(now time.Time))
	// After calls f after d.
	After(d time.Duration, f func())
}

// Log describes the offsets that a fetch can read.
type Log struct {
	Start, LastStable, HighWatermark batch.Offset
	// Compacted is the offset below which compaction may have removed records.
	Compacted batch.Offset
	Gaps      gaps.List
}

// offsets returns the offsets of the committed records.
func (l *Log) offsets() share.Range { return share.Range{First: l.Start, Next: l.HighWatermark} }

// Config has what a Leader needs.
type Config struct {
	Partition Partition
	Host      Host
	Logger    *slog.Logger
	// State includes all frames that have been proposed. It is copied.
	State *sharestate.State
	Log   Log
}
