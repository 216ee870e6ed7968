package backup

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

const readBufferBytes = 256 << 10

// logVisitor receives a downloaded log in order. Each item is valid and continues the log, but a
// segment's checksum is verified only at its end.
type logVisitor interface {
	snapshot(snapshot.Snapshot) error
	entry(seglog.Entry) error
}

// invalidError is content that cannot be decoded.
type invalidError struct{ error }

// readMetadata returns the metadata, after checking that the manifest lists its partitions.
func (d directory) readMetadata(m *manifest) (*metadata.State, error) {
	path := d.file(metadataName(m.Run))
	body, err := d.readWhole(path)
	if err != nil {
		return nil, err
	}

	var found content
	found.add(body)
	if found != m.Metadata {
		return nil, fmt.Errorf("%w: %s does not match its checksum", ErrCorrupt, path)
	}

	state, err := metadata.Parse(body)
	if errors.Is(err, metadata.ErrNewerVersion) {
		return nil, fmt.Errorf("%w: %w", ErrNewerFormat, err)
	} else if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrCorrupt, path, err)
	}

	// listLogs wrote the manifest's logs in the order of the metadata.
	logs := m.Logs
	for _, t := range state.View().All() {
		if !dedupe.SupportsRules(t.Rules) {
			return nil, fmt.Errorf("%w: topic %q has rules version %d", ErrNewerFormat, t.Name, t.Rules)
		}
		for i, p := range t.Partitions {
			if len(logs) == 0 || !logs[0].is(raftid.Group(p.Group), t, i) {
				return nil, fmt.Errorf("%w: the manifest does not list %s/%d", ErrCorrupt, t.Name, i)
			}
			logs = logs[1:]
		}
	}
	if len(logs) > 0 {
		return nil, fmt.Errorf("%w: the metadata does not have %s", ErrCorrupt, &logs[0])
	}
	return state, nil
}

// is reports whether l is the log of a Raft group that has the given partition of t.
func (l *storedLog) is(group raftid.Group, t *metadata.Topic, partition int) bool {
	return l.Group == group && l.TopicID == t.ID && l.Topic == t.Name && int(l.Partition) == partition
}

// readLog passes a downloaded log to v and verifies it.
func (d directory) readLog(ctx context.Context, l *storedLog, progress *Progress, v logVisitor) error {
	for i, s := range l.Segments {
		path := d.file(segmentName(l.Group, s))
		file, err := d.fs.Open(path)
		if err != nil {
			return err
		}

		in := &checkedReader{ctx: ctx, in: io.NewSectionReader(file, 0, s.Bytes), progress: progress}
		buffered := bufio.NewReaderSize(in, int(min(s.Bytes, readBufferBytes)))
		err = decodeSegment(buffered, s, l.segmentEnd(i), v)

		// Only the checksum tells whether invalid content is corrupt or from a newer version.
		if _, invalid := errors.AsType[invalidError](err); invalid || err == nil {
			err = in.checkRest(path, s.content, err)
		}
		if err = errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// decodeSegment returns an invalidError, or an error of v.
func decodeSegment(in io.Reader, s segment, end position, v logVisitor) error {
	snap, err := decodeSnapshot(in, s)
	if err != nil {
		return invalidError{err}
	}
	if err := v.snapshot(snap); err != nil {
		return err
	}

	for at := s.Start; ; {
		e, err := raftlog.ReadExported(in)
		if errors.Is(err, io.EOF) && at == end {
			return nil
		}
		if err == nil {
			err = at.advance(&e)
		}
		if err != nil {
			return invalidError{err}
		}
		if err := v.entry(e); err != nil {
			return err
		}
	}
}

func decodeSnapshot(in io.Reader, s segment) (none snapshot.Snapshot, _ error) {
	var size uint32
	if err := binary.Read(in, binary.BigEndian, &size); err != nil {
		return none, err
	}

	// The file's checksum is not verified yet, so the size may be anything.
	if int64(size) > min(s.Bytes, wholeBytesMax) {
		return none, fmt.Errorf("snapshot of %d bytes is too large", size)
	}
	encoded := make([]byte, size)
	if _, err := io.ReadFull(in, encoded); err != nil {
		return none, err
	}

	snap, err := snapshot.Decode("at the start", encoded, sections.Schema)
	if err != nil {
		return none, err
	}
	if at := positionOf(snap); at != s.Start || snap.Term > termMax {
		return none, fmt.Errorf("snapshot is at %+v, expected %+v", at, s.Start)
	}

	if _, err = dedupe.Parse(snap.Body); err == nil {
		_, err = sections.Decode(snap.Sections)
	}
	return snap, err
}

// checkedReader computes the checksum of what it reads, and stops when ctx ends.
type checkedReader struct {
	ctx      context.Context
	in       io.Reader
	progress *Progress
	read     content
	failed   error
}

func (r *checkedReader) Read(p []byte) (int, error) {
	if r.failed == nil {
		r.failed = context.Cause(r.ctx)
	}
	if r.failed != nil {
		return 0, r.failed
	}

	n, err := r.in.Read(p)
	r.read.add(p[:n])
	r.progress.Bytes.Add(int64(n))
	if !errors.Is(err, io.EOF) {
		r.failed = err
	}
	return n, err
}

// checkRest reads the rest of the file and returns what is wrong with it. Content that is invalid
// although it matches its checksum is from a newer version.
func (r *checkedReader) checkRest(path string, want content, invalid error) error {
	switch _, err := io.Copy(io.Discard, r); {
	case err != nil:
		return err
	case r.read != want:
		return fmt.Errorf("%w: %s does not match its checksum", ErrCorrupt, path)
	case invalid != nil:
		return fmt.Errorf("%w: %s: %w", ErrNewerFormat, path, invalid)
	}
	return nil
}
