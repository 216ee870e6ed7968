package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// The versions of the manifest and of the files that it lists. A backup has the lowest one that suffices,
// so that earlier releases read it unless they would misread it.
const (
	plainFormat        = 1
	prefixFormat       = 2 // with a compacted prefix or key runs
	transactionsFormat = 3 // with __transaction_state
	deletedFormat      = 4 // with deleted topics, whose files an earlier release would remove
	formatMax          = deletedFormat
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// manifest lists what a backup holds.
type manifest struct {
	Format  int         `json:"format"`
	Cluster metadata.ID `json:"cluster"`
	// Run counts the completed runs, and Started is when the last one began.
	Run      uint64    `json:"run"`
	Started  time.Time `json:"started"`
	Metadata content   `json:"metadata"`
	// Verified is the name of the last file that the run has verified. The next one continues after it.
	Verified string `json:"verified,omitempty"`
	// Torn means that the run ended without a cut.
	Torn bool `json:"torn,omitempty"`
	// Logs has every partition in the metadata, by topic name and index.
	Logs []storedLog `json:"logs"`
	// Deleted has the topics that the metadata no longer has, in the order in which runs noticed that.
	Deleted []deletedTopic `json:"deleted,omitempty"`
}

// allLogs returns the logs of the existing and of the deleted topics.
func (m *manifest) allLogs() []storedLog {
	logs := slices.Clone(m.Logs)
	for _, t := range m.Deleted {
		logs = append(logs, t.Logs...)
	}
	return logs
}

func (m *manifest) hasTransactions() bool {
	return slices.ContainsFunc(m.Logs, func(l storedLog) bool { return l.Topic == metadata.TransactionsTopic })
}

// lowestFormat returns the format that the manifest's content needs.
func (m *manifest) lowestFormat() int {
	switch {
	case len(m.Deleted) > 0:
		return deletedFormat
	case m.hasTransactions():
		return transactionsFormat
	case slices.ContainsFunc(m.Logs, func(l storedLog) bool { return !l.Prefix.IsZero() || !l.Keys.IsZero() }):
		return prefixFormat
	}
	return plainFormat
}

// content describes the start of a file. Later bytes are from an interrupted run.
type content struct {
	Bytes    int64  `json:"bytes"`
	Checksum uint32 `json:"crc32c"`
}

func (c *content) add(b []byte) {
	c.Bytes += int64(len(b))
	c.Checksum = crc32.Update(c.Checksum, castagnoli, b)
}

// storedLog is what a backup holds of one partition's Raft log.
type storedLog struct {
	Group     raftid.Group `json:"group"`
	Topic     string       `json:"topic"`
	TopicID   metadata.ID  `json:"topic_id"`
	Partition int32        `json:"partition"`
	// AsOf is the start of the last run that copied the partition. If none has, it is zero, and
	// there are no segments.
	AsOf     time.Time    `json:"as_of,omitzero"`
	LogStart batch.Offset `json:"log_start"`
	End      position     `json:"end"`
	// LastChecksum is that of the last entry, if the last segment has one.
	LastChecksum uint32    `json:"last_crc32c"`
	Segments     []segment `json:"segments,omitempty"`
	// Prefix starts at LogStart, unless it is zero.
	Prefix storedPrefix `json:"prefix,omitzero"`
	// Keys reach as far as the segments' snapshots need, and may reach beyond End.
	Keys storedKeys `json:"keys,omitzero"`
	// Shares has the positions of the partition's share groups, from before the run of AsOf downloaded
	// any records.
	Shares []adminapi.SharePosition `json:"shares,omitempty"`
}

// logNeededFrom returns the offset from which only the segments have the records.
func (l *storedLog) logNeededFrom() batch.Offset { return max(l.LogStart, l.Prefix.CleanPoint) }

// segmentEnd returns the position after segment i.
func (l *storedLog) segmentEnd(i int) position {
	if i+1 < len(l.Segments) {
		return l.Segments[i+1].Start
	}
	return l.End
}

// isComplete reports whether the prefix and the segments cover all offsets from the log start, and
// the key runs suffice for the snapshots.
func (l *storedLog) isComplete() bool {
	if len(l.Segments) == 0 {
		return l.End == position{} && l.LogStart == 0 && l.Prefix.IsZero()
	}

	neededFrom := l.logNeededFrom()
	segmentsCover := l.Segments[0].Start.Offset <= neededFrom && neededFrom <= l.End.Offset
	prefixCovers := l.LogStart >= 0 && l.Prefix.Start <= l.LogStart
	keysSuffice := l.keysNeeded() <= l.Keys.KeysEnd
	return segmentsCover && prefixCovers && keysSuffice
}

// records returns the number of records. Those below LogStart in the prefix's first file count too.
func (l *storedLog) records() int64 {
	count := int64(l.End.Offset - l.logNeededFrom())
	for _, f := range l.Prefix.Files {
		count += f.Records
	}
	return count
}

// bytes returns the size of the log's files.
func (l *storedLog) bytes() (total int64) {
	for _, f := range l.files() {
		total += f.Bytes
	}
	return total
}

func (l *storedLog) String() string { return fmt.Sprintf("%s/%d", l.Topic, l.Partition) }

// segment is a file with a snapshot and the entries that follow it.
type segment struct {
	Start position `json:"start"`
	// KeysNeeded is that of the snapshot.
	KeysNeeded batch.Offset `json:"keys_needed,omitzero"`
	content
}

// position is the place between two entries.
type position struct {
	Index  raftid.Index `json:"index"` // of the entry before
	Term   batch.Term   `json:"term"`  // of the entry before
	Offset batch.Offset `json:"offset"`
}

// positionOf returns the position after the last entry that a snapshot covers.
func positionOf(snap snapshot.Snapshot) position {
	return position{Index: snap.Index, Term: snap.Term, Offset: snap.NextOffset}
}

// advance moves past an entry, or returns an error unless the entry is valid and continues the log.
func (p *position) advance(e *seglog.Entry) error {
	if err := e.Check(p.Term); err != nil {
		return fmt.Errorf("entry %d: %w", p.Index+1, err)
	}

	if e.Kind == seglog.KindBatch {
		h, err := batch.CheckCompacted(e.Data) // dropped duplicates leave offset gaps
		if err != nil {
			return fmt.Errorf("entry %d: %w", p.Index+1, err)
		}
		if h.BaseOffset != p.Offset {
			return fmt.Errorf("entry %d has offset %d, expected %d", p.Index+1, h.BaseOffset, p.Offset)
		}
		p.Offset = h.NextOffset()
	} else if e.Version != 1 {
		return fmt.Errorf("entry %d has unknown payload version %d", p.Index+1, e.Version)
	}

	p.Index++
	p.Term = e.Term
	return nil
}

func metadataName(run uint64) string { return fmt.Sprintf("%020d.metadata", run) }

func segmentName(group raftid.Group, s segment) string {
	return fmt.Sprintf("%016x-%020d.segment", uint64(group), uint64(s.Start.Index)+1)
}

// files returns the listed files by name. A nil manifest lists none.
func (m *manifest) files() map[string]content {
	if m == nil {
		return nil
	}
	files := filesOf(m.allLogs())
	files[metadataName(m.Run)] = m.Metadata
	return files
}

// filesOf returns the files of some logs by name.
func filesOf(logs []storedLog) map[string]content {
	files := map[string]content{}
	for _, l := range logs {
		for _, f := range l.files() {
			files[f.name] = f.content
		}
	}
	return files
}

// encode returns a line of JSON, and a line with its checksum.
func (m *manifest) encode() ([]byte, error) {
	line, err := json.Marshal(m)
	line = append(line, '\n')
	return append(line, checksumLine(line)...), err
}

func checksumLine(line []byte) []byte {
	return fmt.Appendf(nil, "%08x\n", crc32.Checksum(line, castagnoli))
}

// decodeManifest decodes the result of encode, whatever white space an editor has left around its
// lines. The errors wrap ErrCorrupt or ErrNewerFormat.
func decodeManifest(text []byte) (*manifest, error) {
	line, checksum, _ := bytes.Cut(text, []byte("\n"))
	line = slices.Concat(bytes.TrimSpace(line), []byte("\n"))
	if !bytes.Equal(bytes.TrimSpace(checksum), bytes.TrimSpace(checksumLine(line))) {
		return nil, fmt.Errorf("%w: the manifest does not match its checksum", ErrCorrupt)
	}

	// The format is read alone first, because a newer manifest may not decode and is not corrupt.
	var version struct{ Format int }
	if json.Unmarshal(line, &version) == nil && version.Format > formatMax {
		return nil, fmt.Errorf("%w: the backup has format %d, this version reads up to %d", ErrNewerFormat, version.Format, formatMax)
	}

	m := &manifest{}
	err := json.Unmarshal(line, m)
	if err == nil {
		err = m.check()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: invalid manifest: %w", ErrCorrupt, err)
	}
	return m, nil
}

func (m *manifest) check() error {
	if m.Format < plainFormat || m.Cluster == (metadata.ID{}) {
		return errors.New("no format or cluster")
	}
	for _, l := range m.allLogs() {
		if !l.isComplete() {
			return fmt.Errorf("the files of %s do not cover offsets %d to %d", &l, l.LogStart, l.End.Offset)
		}
	}
	for _, t := range m.Deleted {
		if err := t.check(); err != nil {
			return err
		}
	}
	return nil
}
