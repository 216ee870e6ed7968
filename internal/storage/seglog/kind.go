package seglog

// Kind is the type of an entry.
type Kind uint8

// The kinds of entry. All but KindBatch are frames, which take a Raft index but no offset. The
// numbers are stored, and so never change.
const (
	KindBatch           Kind = 0
	KindEmpty           Kind = 1 // the first entry of a new leader's term
	KindConfChange      Kind = 2
	KindConfChangeV2    Kind = 3
	KindRules           Kind = 16
	KindClock           Kind = 17
	KindExpire          Kind = 18
	KindEvict           Kind = 19
	KindLogStart        Kind = 20
	KindRaiseWatermarks Kind = 21
	KindChecksum        Kind = 22
	KindLeaderChange    Kind = 23
	KindCompact         Kind = 24
	KindKeySettings     Kind = 25
	KindKeys            Kind = 26 // the idempotency keys of the batch that follows in the same segment
	KindDuplicates      Kind = 27
	KindBegin           Kind = 28 // opens a transaction
	KindAborted         Kind = 29 // lists aborted transactions
	KindShare           Kind = 30 // changes the delivery state of a share group
	KindLostRange       Kind = 31 // sets the offsets that an operator has given up
	KindCommand         Kind = 32 // metadata group only
	KindAppendTime      Kind = 33 // says by when the batches below an offset had been appended
	KindDigests         Kind = 34 // stands for batches in the producers' windows that are to be removed
	kindHeader          Kind = 127
)

// kinds has a row for each kind of entry. The log neither writes nor reads a kind without one. The
// comment on command in package partition lists the steps for adding a kind.
var kinds = [1 << 8]struct {
	class           class
	produced        bool // see IsProduced
	keepsDedupState bool // see KeepsDedupState
}{
	KindBatch:           {class: classRecords, produced: true},
	KindEmpty:           {class: classRaftEntry, keepsDedupState: true},
	KindConfChange:      {class: classRaftEntry, keepsDedupState: true},
	KindConfChangeV2:    {class: classRaftEntry, keepsDedupState: true},
	KindRules:           {class: classPartitionCommand},
	KindClock:           {class: classPartitionCommand},
	KindExpire:          {class: classPartitionCommand},
	KindEvict:           {class: classPartitionCommand},
	KindLogStart:        {class: classPartitionCommand, keepsDedupState: true},
	KindRaiseWatermarks: {class: classPartitionCommand},
	KindChecksum:        {class: classPartitionCommand, keepsDedupState: true},
	KindDigests:         {class: classPartitionCommand},
	KindLeaderChange:    {class: classPartitionCommand},
	KindCompact:         {class: classPartitionCommand, keepsDedupState: true},
	KindKeySettings:     {class: classPartitionCommand},
	KindKeys:            {class: classPartitionCommand, produced: true},
	KindDuplicates:      {class: classPartitionCommand, produced: true},
	KindBegin:           {class: classPartitionCommand, produced: true, keepsDedupState: true},
	KindAborted:         {class: classPartitionCommand, keepsDedupState: true},
	KindShare:           {class: classPartitionCommand, produced: true, keepsDedupState: true},
	KindLostRange:       {class: classPartitionCommand, keepsDedupState: true},
	KindCommand:         {class: classMetadataCommand},
	KindAppendTime:      {class: classPartitionCommand, keepsDedupState: true},
}

// class says what an entry is for, and so which package applies it.
type class uint8

const (
	classUnknown class = iota
	classRecords
	classRaftEntry
	classPartitionCommand
	classMetadataCommand
)

// isEntry reports whether frames of this kind are log entries.
func (k Kind) isEntry() bool { return kinds[k].class != classUnknown && k != KindBatch }

// IsPartitionCommand reports whether entries of this kind are frames that a partition applies.
func (k Kind) IsPartitionCommand() bool { return kinds[k].class == classPartitionCommand }

// IsProduced reports whether the requests of producers or share consumers cause entries of this
// kind, so that they come at the clients' rate and are of interest only to clients. A follower with
// a full disk rejects them, and one that nobody reads learns of their commit late.
func (k Kind) IsProduced() bool { return kinds[k].produced }

// KeepsDedupState reports whether a partition's entries of this kind change neither its producer
// state nor its idempotency keys. The offline replay of package lossrules needs a case for
// every other kind.
func (k Kind) KeepsDedupState() bool { return kinds[k].keepsDedupState }
