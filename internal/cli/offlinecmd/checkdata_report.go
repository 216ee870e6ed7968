package offlinecmd

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// checkReport is the output of check-data.
type checkReport struct {
	Directory  string            `json:"directory"` // the data directory
	Cluster    string            `json:"cluster"`   // its cluster ID
	Sound      bool              `json:"sound"`     // true if nothing is corrupt
	Corruption []string          `json:"damage"`    // corruption that prevents startup
	Notes      []string          `json:"notes"`     // warnings for the operator
	WAL        walReport         `json:"wal"`       // the write-ahead log
	Partitions []partitionReport `json:"partitions"`

	multiNode bool
}

// walReport describes the write-ahead log.
type walReport struct {
	Sound      bool   `json:"sound"`             // true if it is not corrupt
	Partitions int    `json:"replay_partitions"` // the number of partitions that startup replays
	Bytes      int64  `json:"replay_bytes"`      // the size of what startup replays
	Advice     string `json:"advice,omitempty"`  // what to do if it is corrupt
}

type partitionReport struct {
	Topic      string         `json:"topic"`
	Partition  int32          `json:"partition"`
	Directory  string         `json:"directory"`           // the directory of its log
	Sound      bool           `json:"sound"`               // true if it is not corrupt
	Opens      bool           `json:"opens"`               // true if a broker would serve it
	WhyNot     string         `json:"why_not,omitempty"`   // why it would not open
	Begin      int64          `json:"begin_offset"`        // the log start offset
	End        int64          `json:"end_offset"`          // the offset of the next record
	Segments   int            `json:"segments"`            // the number of segments
	Bytes      int64          `json:"bytes"`               // the size of the segments
	Compacted  *prefixReport  `json:"compacted,omitempty"` // the compacted part of the log
	Keys       *keyRunsReport `json:"key_runs,omitempty"`  // the files of idempotency keys
	Corruption []corruption   `json:"damage"`              // the corrupt places
	Lost       *lossReport    `json:"would_be_lost"`       // what accept-loss would discard
	// Advice is what to do if it is corrupt and accept-loss does not apply.
	Advice string `json:"advice,omitempty"`
	// TornBytes is the size of a write that a crash interrupted. Startup truncates it.
	TornBytes int64 `json:"torn_bytes"`
	// Unfinished holds the operations that a crash interrupted. Startup completes them.
	Unfinished []string `json:"unfinished"`
	Notes      []string `json:"notes"` // warnings for the operator

	onlyRunsCorrupt, onlyLacksStart bool
}

// prefixReport describes the compacted prefix of a partition.
type prefixReport struct {
	CleanPoint     int64 `json:"clean_offset"`    // the offset at which the compacted part ends
	TombstoneFloor int64 `json:"tombstone_floor"` // the offset below which tombstones are removed
	Files          int   `json:"files"`           // the number of files
	Bytes          int64 `json:"bytes"`           // the size of the files
	Records        int64 `json:"records"`         // the number of records
	// Digest is the SHA-256 of the records, if all are intact. Replicas with the same begin_offset,
	// clean_offset and tombstone_floor have the same digest.
	Digest string `json:"digest,omitempty"`
}

// keyRunsReport describes the files with the idempotency keys of a partition.
type keyRunsReport struct {
	End   int64 `json:"end_offset"` // the offset below which the files hold the keys
	Files int   `json:"files"`      // the number of files
	Bytes int64 `json:"bytes"`      // the size of the files
	Keys  int64 `json:"keys"`       // the number of keys, including expired ones
}

func newKeyRunsReport(found prefix.Inspection) *keyRunsReport {
	if len(found.Runs) == 0 {
		return nil
	}
	r := &keyRunsReport{End: int64(found.KeysEnd), Files: len(found.Runs)}
	for _, f := range found.Runs {
		r.Bytes, r.Keys = r.Bytes+f.Bytes, r.Keys+f.Records
	}
	return r
}

type corruption struct {
	File   string `json:"file"`   // the corrupt file
	Byte   int64  `json:"byte"`   // the position in the file
	Detail string `json:"detail"` // what is wrong
}

// lossReport describes the records that accept-loss discards.
type lossReport struct {
	// From is the first offset that any consumer may lose, or the log start offset if there is none.
	From int64 `json:"first_offset"`
	// Records is the sum of the ranges, including the offsets that duplicates left unused.
	Records int64 `json:"records_at_least"`
	// Ranges holds the lost offsets: at most one range at each end of the log.
	Ranges []lostRange `json:"ranges"`
	// Gaps holds the lost offsets in a compacted part, which records_at_least does not count.
	Gaps  []sparseRange `json:"gaps,omitempty"`
	Begin int64         `json:"new_begin_offset"` // the new log start offset
	End   int64         `json:"new_end_offset"`   // the offset of the next record or transaction marker
	// Keys are the offsets of records that are not lost, but whose idempotency keys are.
	Keys []sparseRange `json:"forgotten_keys,omitempty"`
	// Undecided holds the kept records that read_committed consumers may lose, because the outcome of
	// their transaction is unknown. records_at_least does not count them.
	Undecided []undecidedTransaction `json:"undecided_transactions,omitempty"`
	// Markers is the number of lost transaction markers that are proven, and so are written again.
	Markers int `json:"restored_markers,omitempty"`
	// OlderValues is true if keys of a compacted partition may get older values back, even if they
	// were deleted.
	OlderValues bool `json:"older_values,omitempty"`
}

type lostRange struct {
	From    int64 `json:"first_offset"` // the start of the range
	Records int64 `json:"records"`      // the length of the range
	// ToEnd is true if the range reaches the end of the log, where unreadable batches may have held
	// more records.
	ToEnd bool `json:"to_end"`
}

// sparseRange is a range in which not every offset had a record, or a key.
type sparseRange struct {
	From int64 `json:"first_offset"` // the start of the range
	To   int64 `json:"last_offset"`  // the end of the range, inclusive
}

// olderValues describes lossReport.OlderValues.
const olderValues = "deleted keys may come back, and other keys may get older values"

func newLossReport(g offline.GroupInspection) lossReport {
	loss, kept := g.Loss, g.Loss.Kept()
	l := lossReport{From: int64(loss.First()), Records: loss.Records(), Ranges: []lostRange{}, Begin: int64(kept.First), End: int64(kept.Next)}
	if loss.Head.Len() > 0 {
		l.Ranges = append(l.Ranges, lostRange{From: int64(loss.Head.First), Records: loss.Head.Len()})
	}
	for _, g := range loss.Gaps {
		l.Gaps = append(l.Gaps, sparseRange{From: int64(g.First), To: int64(g.Next) - 1})
	}
	for _, k := range loss.Keys {
		l.Keys = append(l.Keys, sparseRange{From: int64(k.First), To: int64(k.Next) - 1})
	}
	l.OlderValues = g.OlderValues
	l.Undecided = newUndecided(loss.Undecided())
	for _, t := range loss.Transactions {
		if t.Marker != nil {
			l.Markers++
		}
	}
	if loss.Truncates {
		l.Ranges = append(l.Ranges, lostRange{From: int64(loss.Tail.First), Records: loss.Tail.Len(), ToEnd: true})
	}
	return l
}

// String lists the lost ranges.
func (l lossReport) String() string {
	var ranges []string
	for _, g := range l.Gaps {
		ranges = append(ranges, fmt.Sprintf("the records at offsets %d to %d", g.From, g.To))
	}
	for _, r := range l.Ranges {
		if records := humanize.Count(r.Records, "record"); r.ToEnd {
			ranges = append(ranges, fmt.Sprintf("offset %d to the end of the log (at least %s)", r.From, records))
		} else if r.Records == 1 {
			ranges = append(ranges, fmt.Sprintf("offset %d", r.From))
		} else {
			ranges = append(ranges, fmt.Sprintf("offsets %d to %d (%s)", r.From, r.From+r.Records-1, records))
		}
	}
	if len(l.Undecided) > 0 {
		ranges = append(ranges, describeUndecided(l.Undecided))
	}
	return cmp.Or(strings.Join(ranges, " and "), "no records")
}

// describeForgottenKeys names the keys of some ranges, and what their loss means.
func describeForgottenKeys(keys []sparseRange) string {
	var ranges []string
	for _, k := range keys {
		ranges = append(ranges, fmt.Sprintf("%d to %d", k.From, k.To))
	}
	return "the idempotency keys of offsets " + strings.Join(ranges, " and ") + "; a resend of those records is stored again"
}

// kept describes the offsets that are left.
func (l lossReport) kept() string {
	kept := describeOffsets(l.Begin, l.End)
	if len(l.Gaps) > 0 {
		kept = "the rest of " + kept
	}
	if len(l.Undecided) > 0 {
		kept += ", but read_committed consumers may not get those of the undecided transactions"
	}
	return kept
}

// describeOffsets describes the records from begin up to, but not including, end.
func describeOffsets(begin, end int64) string {
	if begin == end {
		return fmt.Sprintf("no records, the next offset is %d", end)
	}
	return fmt.Sprintf("offsets %d to %d", begin, end-1)
}

// newCheckReport converts an inspection to the command's output.
func newCheckReport(dir string, found offline.Inspection) checkReport {
	c := checkReport{
		Directory: dir, Cluster: found.Cluster, Corruption: append([]string{}, found.Problems...), Notes: append([]string{}, found.Warnings...),
		Partitions: []partitionReport{}, multiNode: found.MultiNode,
		WAL: walReport{Sound: found.WALAdvice == "", Partitions: found.Replay.Groups, Bytes: found.Replay.Bytes, Advice: found.WALAdvice},
	}
	for _, g := range found.Groups {
		switch {
		case g.Deleted:
			c.Notes = append(c.Notes, g.Dir+" belongs to a deleted topic; startup removes it")
			continue
		case g.Topic == "": // the metadata group, whose corruption is reported as node-wide
			for _, w := range g.Warnings {
				c.Notes = append(c.Notes, "metadata group: "+w)
			}
			continue
		}
		c.Partitions = append(c.Partitions, newPartitionReport(g, found.MultiNode))
	}
	c.Sound = c.err() == nil
	if !c.Sound && found.MultiNode {
		c.Notes = append(c.Notes, restoreWarning)
	}
	return c
}

func newPartitionReport(g offline.GroupInspection, multiNode bool) partitionReport {
	p := partitionReport{
		Topic: g.Topic, Partition: g.Partition, Directory: g.Dir, Opens: g.Opens, Sound: g.Opens && len(g.Findings) == 0, WhyNot: g.OpenError,
		Begin: int64(g.LogStart), End: int64(g.Next), Segments: g.Segments, Bytes: g.Bytes, Corruption: []corruption{}, TornBytes: g.TornBytes,
		Unfinished: append([]string{}, g.Unfinished...), Notes: append([]string{}, g.Warnings...),
	}
	p.Keys = newKeyRunsReport(g.Prefix)
	p.onlyRunsCorrupt = len(g.Findings) == len(g.Prefix.CorruptRuns)
	p.onlyLacksStart = g.LacksStart && len(g.Findings) == 1
	if c := g.Prefix; c.CleanPoint > 0 {
		p.Compacted = &prefixReport{
			CleanPoint: int64(c.CleanPoint), TombstoneFloor: int64(c.Floor), Files: c.Files, Bytes: c.Bytes, Records: c.Records,
			Digest: hex.EncodeToString(g.PrefixDigest),
		}
	}
	for _, f := range g.Findings {
		p.Corruption = append(p.Corruption, corruption{f.File, f.Position, f.Detail})
	}
	if g.Salvageable {
		p.Lost = new(newLossReport(g))
	} else if !p.Sound {
		p.Advice = cmp.Or(g.Advice, advice(multiNode))
	}
	return p
}

const restoreWarning = "never restore only one node of a cluster from a backup: it would lose its votes and records that it has acknowledged"

// advice returns the operator's options for an only replica that accept-loss cannot repair.
func advice(multiNode bool) string {
	if multiNode {
		return "the partition cannot recover without the corrupt data: delete the topic, or restore all nodes together"
	}
	return "the partition cannot recover without the corrupt data: restore a backup, unless its files were only moved"
}

func (p partitionReport) name() string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }

// String formats the report as text.
func (c checkReport) String() string {
	var b strings.Builder
	for _, d := range c.Corruption {
		_ = escape.Linef(&b, "CORRUPT, %s: %s", c.effectOnStart(), d)
	}
	for _, n := range c.Notes {
		_ = escape.Linef(&b, "note: %s", n)
	}
	if !c.WAL.Sound {
		b.WriteString("note: the partitions are shown with the valid frames of the write-ahead log\n")
	} else if c.WAL.Partitions > 0 {
		_ = escape.Linef(&b, "write-ahead log: startup replays %s into %s",
			humanize.Count(c.WAL.Bytes, "byte"), humanize.Count(int64(c.WAL.Partitions), "partition"))
	}
	for _, p := range c.Partitions {
		b.WriteString(p.text(c.WAL.Sound))
	}
	return b.String()
}

// text formats the report. Without a sound write-ahead log, a torn tail may have been acknowledged.
func (p partitionReport) text(soundWAL bool) string {
	var b strings.Builder
	state := "sound"
	switch {
	case !p.Opens && len(p.Corruption) > 0: // the corruption lines below give the reason
		state = "CORRUPT, cannot be opened"
	case !p.Opens:
		state = "CORRUPT, cannot be opened: " + p.WhyNot
	case p.onlyLacksStart:
		state = "CORRUPT, can be read and written, but neither backed up nor copied to another node"
	case !p.Sound && p.onlyRunsCorrupt:
		state = "CORRUPT, all records can be read, but a key run is corrupt; a running node writes it again if the log has its keys"
	case !p.Sound:
		state = "CORRUPT, can be opened, but the corrupt records cannot be read"
	}
	_ = escape.Linef(&b, "%s: %s", p.name(), state)
	content := fmt.Sprintf("%s; %s in %s", describeOffsets(p.Begin, p.End), humanize.Count(p.Bytes, "byte"), humanize.Count(int64(p.Segments), "segment"))
	if !p.Opens && p.Segments == 0 {
		content = "no segment could be examined"
	}
	_ = escape.Linef(&b, "    %s, %s", content, p.Directory)
	if c := p.Compacted; c != nil {
		_ = escape.Linef(&b, "    compacted below offset %d: %s, %s in %s", c.CleanPoint,
			humanize.Count(c.Records, "record"), humanize.Count(c.Bytes, "byte"), humanize.Count(int64(c.Files), "file"))
	}
	if k := p.Keys; k != nil {
		_ = escape.Linef(&b, "    key runs below offset %d: %s, %s in %s", k.End,
			humanize.Count(k.Keys, "idempotency key"), humanize.Count(k.Bytes, "byte"), humanize.Count(int64(k.Files), "file"))
	}
	for _, d := range p.Corruption {
		_ = escape.Linef(&b, "    corruption: %s, byte %d: %s", d.File, d.Byte, d.Detail)
	}
	switch {
	case p.Lost != nil:
		_ = escape.Linef(&b, "    accept-loss would lose: %v", p.Lost)
		_ = escape.Linef(&b, "    accept-loss would keep: %s", p.Lost.kept())
		if p.Lost.Markers > 0 {
			_ = escape.Linef(&b, "    accept-loss would restore: %s, whose outcome is proven", humanize.Count(int64(p.Lost.Markers), "transaction marker"))
		}
		if len(p.Lost.Undecided) > 0 {
			b.WriteString("    " + undecidedExplanation)
		}
		if p.Lost.OlderValues {
			b.WriteString("    after accept-loss, " + olderValues + "\n")
		}
		if len(p.Lost.Keys) > 0 {
			_ = escape.Linef(&b, "    accept-loss would forget: %s", describeForgottenKeys(p.Lost.Keys))
		} else if p.onlyRunsCorrupt && len(p.Corruption) > 0 {
			b.WriteString("    accept-loss would forget: no idempotency keys, since the log still has them\n")
		}
	case !p.Sound:
		_ = escape.Linef(&b, "    %s", p.Advice)
	}
	if p.TornBytes > 0 && soundWAL {
		_ = escape.Linef(&b, "    startup truncates %d bytes that were never acknowledged", p.TornBytes)
	} else if p.TornBytes > 0 {
		_ = escape.Linef(&b, "    %d bytes follow a gap", p.TornBytes)
	}
	for _, u := range p.Unfinished {
		_ = escape.Linef(&b, "    startup completes: %s", u)
	}
	for _, n := range p.Notes {
		_ = escape.Linef(&b, "    note: %s", n)
	}
	return b.String()
}

// effectOnStart says what node-wide corruption means for a broker.
func (c checkReport) effectOnStart() string {
	if c.multiNode {
		return "no broker can start without a repair"
	}
	return "no broker can start"
}

// nodeWideError describes the node-wide corruption and its remedy.
func (c checkReport) nodeWideError() error {
	err := fmt.Errorf("%w: %s: %s: %s", datadir.ErrCorrupt, c.Directory, c.effectOnStart(), c.Corruption[0])
	if c.WAL.Advice != "" {
		return fmt.Errorf("%w; %s", err, c.WAL.Advice)
	}
	if c.multiNode {
		return fmt.Errorf("%w; start the node: it patches corrupt metadata from the other nodes, or else says how to replace its data", err)
	}
	return err
}

// err returns an error if the report contains corruption.
func (c checkReport) err() error {
	corrupt := 0
	for _, p := range c.Partitions {
		if !p.Sound {
			corrupt++
		}
	}
	switch {
	case len(c.Corruption) > 0:
		return c.nodeWideError()
	case corrupt > 0:
		return fmt.Errorf("%w: %d of %d partitions", datadir.ErrCorrupt, corrupt, len(c.Partitions))
	}
	return nil
}
