package keyrules

import (
	"fmt"
	"math"
	"time"
)

// Limits of the Settings.
const (
	ShortestWindow = time.Minute
	LongestWindow  = 30 * 24 * time.Hour
	HeaderBytesMax = 255
)

// NoKeysMax is the KeysMax of a topic without dedup.keys.max. It needs cluster version 6, because it
// also changes the length of spans.
const NoKeysMax = math.MaxInt64

// By is dedup.by: where a record's idempotency key comes from. The numbers are stored in the log.
type By uint8

// The sources of idempotency keys.
const (
	// ByNone: the topic has no idempotency keys.
	ByNone By = iota
	// ByHeader: the value of the last header with the name Settings.Header.
	ByHeader
	// ByKey: the record key.
	ByKey
	// ByContent: the record key and value together.
	ByContent
)

// Missing is dedup.missing: what happens to a record whose idempotency key is absent or empty.
type Missing uint8

// The values of Missing.
const (
	// MissingStore stores the record unchecked.
	MissingStore Missing = iota
	// MissingReject rejects the record's batch.
	MissingReject
)

// Conflict is dedup.conflict: what happens to a duplicate whose record key or value differs from
// its original's.
type Conflict uint8

// The values of Conflict.
const (
	// ConflictDrop drops the record like any duplicate.
	ConflictDrop Conflict = iota
	// ConflictReject rejects the record once it is committed to __dedup_conflicts. For most clients,
	// that fails its whole batch.
	ConflictReject
	// ConflictDeadLetter drops the record once it is committed to __dedup_conflicts. It is named
	// after its value of dedup.conflict.
	ConflictDeadLetter
)

var (
	byNames       = []string{"none", "header", "key", "content"}
	missingNames  = []string{"store", "reject"}
	conflictNames = []string{"drop", "reject", "dead-letter"}
)

// String returns the value as in dedup.by.
func (v By) String() string { return name(byNames, v) }

// String returns the value as in dedup.missing.
func (v Missing) String() string { return name(missingNames, v) }

// String returns the value as in dedup.conflict.
func (v Conflict) String() string { return name(conflictNames, v) }

func name[T ~uint8](names []string, v T) string {
	if int(v) >= len(names) {
		return fmt.Sprintf("unknown(%d)", uint8(v))
	}
	return names[v]
}

// Settings are a topic's dedup.* settings. The zero value means no idempotency keys.
type Settings struct {
	By By
	// Header and IgnoreCase (dedup.header.match) select the keys only with ByHeader. The comparison
	// of a retry uses them on every topic.
	Header     string
	IgnoreCase bool
	// Partitions is the number of the topic's partitions with dedup.scope=topic, and otherwise 0.
	Partitions int32
	Missing    Missing
	Conflict   Conflict
	// Window is the log time for which a key counts, in whole milliseconds. Keys that are younger
	// than both Window and WindowMin are never evicted.
	Window, WindowMin time.Duration
	// KeysMax limits the keys that one partition holds, or is NoKeysMax.
	KeysMax int64
	// Hashed means that new keys get keyed checksums, and that frames may have a Digest. It is no
	// topic setting: it comes with cluster version 4, and stays on while the topic has keys.
	Hashed bool
	// SourceRevision is the revision of the topic's settings at which By or Header last changed, or
	// 0. Keys from before it do not count. The log does not store it.
	SourceRevision uint64
	// LearnRevision is the revision at which the topic last asked its partitions to learn the keys of
	// their stored records, or 0. It needs cluster version 6. The log does not store it.
	LearnRevision uint64
	// Mirror means that the topic is a mirror that is not promoted. The log does not store it.
	Mirror bool
}

// Enabled reports whether the topic has idempotency keys.
func (s Settings) Enabled() bool { return s.By != ByNone }

// Agreement holds the settings that all partitions of a topic must share before one of them can
// rely on what another says about a key.
type Agreement struct {
	By         By
	Header     string
	IgnoreCase bool
	Partitions int32
}

// Agreement returns that part of the settings.
func (s Settings) Agreement() Agreement { return Agreement{s.By, s.Header, s.IgnoreCase, s.Partitions} }

// Check returns an error for the first setting that is out of range. It ignores settings that do
// not matter.
func (s Settings) Check() error {
	switch {
	case !s.Enabled():
		return nil
	case s.By > ByContent || s.Missing > MissingReject || s.Conflict > ConflictDeadLetter:
		return fmt.Errorf("invalid dedup.by=%v, dedup.missing=%v or dedup.conflict=%v", s.By, s.Missing, s.Conflict)
	case s.By == ByHeader && (s.Header == "" || len(s.Header) > HeaderBytesMax):
		return fmt.Errorf("dedup.header has %d bytes: must have 1 to %d", len(s.Header), HeaderBytesMax)
	case s.Window < ShortestWindow || s.Window > LongestWindow:
		return fmt.Errorf("dedup.window.ms is %d: must be %d to %d", s.Window.Milliseconds(), ShortestWindow.Milliseconds(), LongestWindow.Milliseconds())
	case s.WindowMin < 0 || s.WindowMin > LongestWindow:
		return fmt.Errorf("dedup.window.min.ms is %d: must be 0 to %d", s.WindowMin.Milliseconds(), LongestWindow.Milliseconds())
	case s.Partitions < 0 || s.Partitions > 0 && s.By == ByContent:
		return fmt.Errorf("invalid dedup.scope=topic with %d partitions and dedup.by=%v", s.Partitions, s.By)
	case s.KeysMax < 1:
		return fmt.Errorf("dedup.keys.max is %d: must be at least 1", s.KeysMax)
	}
	return nil
}

// canonical returns the settings as the log stores them. Settings with the same effect are then
// equal, so a change without an effect neither writes an entry nor drops keys.
func (s Settings) canonical() Settings {
	if !s.Enabled() {
		return Settings{}
	}
	if s.By != ByHeader {
		s.Header, s.IgnoreCase = "", false
	}
	s.SourceRevision = 0
	s.LearnRevision = 0
	s.Mirror = false
	s.Window = s.Window.Truncate(time.Millisecond)
	s.WindowMin = min(s.WindowMin.Truncate(time.Millisecond), s.Window)
	return s
}

// SameSource reports whether the keys that were stored under s still count under other.
func (s Settings) SameSource(other Settings) bool {
	return s.By == other.By && (s.By != ByHeader || s.Header == other.Header)
}
