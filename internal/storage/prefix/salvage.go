package prefix

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Salvage reads the intact batches of a prefix that is not open and may be corrupt. Only Repair
// writes. It keeps no file open, and remembers each file's index from its first read, which scans
// all of it. It is safe for concurrent use.
type Salvage struct {
	cfg      Config
	manifest Manifest
	// lost is why the manifest is unusable, or nil. rejected are the files that could not stand in.
	lost     *seglog.CorruptionError
	rejected []survey
	// unproven reports that the manifest is lost, and that nothing shows which files it listed.
	unproven bool

	mu    iolock.Mutex
	files []survey
	// badRuns has the corruption of the key runs that have any. It is nil until they are verified.
	badRuns map[File]*seglog.CorruptionError
}

// OpenSalvage reads the manifest. If that is corrupt, missing or stale, it reads all prefix files
// and derives one from them. Corruption is no error here; see Inspect.
func OpenSalvage(cfg Config) (*Salvage, error) {
	s := &Salvage{cfg: cfg}
	names, err := cfg.FS.List(cfg.Dir)
	if err == nil {
		s.manifest, err = cfg.currentManifest(names)
	}
	s.lost, _ = errors.AsType[*seglog.CorruptionError](err)
	if s.lost != nil {
		s.manifest = Manifest{Generation: max(cfg.Recorded, 1)}
		err = s.discover(names)
	}
	if err != nil {
		return nil, fmt.Errorf("read compacted prefix: %w", err)
	}
	for _, f := range s.manifest.Files {
		s.files = append(s.files, survey{name: f.Name(), file: f})
	}
	return s, nil
}

// discover surveys the files in the directory that are not known to be replaced, and sets the clean
// point to their end. Files overlap if a change was interrupted. Each then has all survivors of its
// range, so no record is lost whichever is taken.
func (s *Salvage) discover(names []string) error {
	var found []survey
	for _, name := range names {
		if !strings.HasSuffix(name, fileSuffix) {
			continue
		}
		v, err := s.cfg.surveyUnlisted(name)
		if err != nil {
			return err
		}
		found = append(found, v)
	}
	listed, proven := s.cfg.listedInRemains(found)
	if proven {
		found = listed
	}
	s.unproven = !proven

	slices.SortStableFunc(found, func(a, b survey) int {
		return cmp.Or(cmp.Compare(a.file.First, b.file.First), cmp.Compare(len(a.findings), len(b.findings)))
	})
	end := &s.manifest.CleanPoint
	for _, v := range found {
		if len(v.blocks) == 0 || v.blocks[len(v.blocks)-1].next <= *end {
			if len(v.findings) > 0 {
				s.rejected = append(s.rejected, v)
			}
			continue
		}
		v.from, v.file.Next = *end, v.blocks[len(v.blocks)-1].next
		s.files, *end = append(s.files, v), v.file.Next
	}
	s.boundUnreadable()
	return nil
}

// boundUnreadable limits the unreadable ranges of discovered files to the offsets that no file
// covers. The end of a corrupt file is unknown, so its last range reaches the next file.
func (s *Salvage) boundUnreadable() {
	for i := range s.files {
		v := &s.files[i]
		limit := v.file.Next
		if i+1 < len(s.files) {
			limit = max(limit, s.files[i+1].file.First)
		}
		v.unreadable = clipRanges(v.unreadable, v.from, limit)
		if k := slices.IndexFunc(s.rejected, func(r survey) bool {
			return len(r.unreadable) > 0 && v.from <= r.file.First && r.file.First < v.file.First
		}); k >= 0 {
			v.unreadable = slices.Insert(v.unreadable, 0, UnreadableRange{s.rejected[k].file.First, v.file.First})
		}
	}
}

// clipRanges returns the parts of ranges that lie in [from, limit).
func clipRanges(ranges []UnreadableRange, from, limit batch.Offset) (clipped []UnreadableRange) {
	for _, g := range ranges {
		if g = (UnreadableRange{max(g.First, from), min(g.Next, limit)}); g.First < g.Next {
			clipped = append(clipped, g)
		}
	}
	return clipped
}

// Bounds returns the manifest's start and clean point. If the manifest is lost, they are 0 and the
// end of the last intact batch.
func (s *Salvage) Bounds() (start, cleanPoint batch.Offset) {
	return s.manifest.Start, s.manifest.CleanPoint
}

// surveyed returns the survey of file i.
func (s *Salvage) surveyed(i int) (survey, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.files[i].done {
		v, err := s.cfg.surveyListed(s.files[i].file)
		if err != nil {
			return v, err
		}
		s.files[i] = v
	}
	return s.files[i], nil
}

// Inspection is the result of Salvage.Inspect. The zero value is that of a partition without a
// manifest.
type Inspection struct {
	// Generation is that of the manifest, and not 0 if the manifest is lost.
	Generation               Generation
	Start, CleanPoint, Floor batch.Offset
	// Files, Bytes and Records count what the manifest lists. Without it they count the intact files.
	Files          int
	Bytes, Records int64
	// IntactEnd is the offset after the last intact batch, or 0.
	IntactEnd batch.Offset
	// ManifestLost reports that the files were found without a valid manifest. Unproven adds that
	// nothing shows whether one of them is missing, or is a replaced one with values that were removed.
	ManifestLost, Unproven bool
	// OpenErr is the corruption for which Open fails, or nil.
	OpenErr error
	// Findings lists all corruption, and Unreadable the offsets from Start on that it affects, in
	// order.
	Findings   []*seglog.CorruptionError
	Unreadable []UnreadableRange

	// KeysEnd and Runs are those of the manifest. The runs of a lost manifest are not used, since
	// nothing shows whether they have keys that were given up since. CorruptRuns each have a finding.
	KeysEnd           batch.Offset
	Runs, CorruptRuns []File
}

// HasBadInode reports whether the disk fails to open or stat a file with batches. A repair of the file
// system may bring back all of them.
func (i Inspection) HasBadInode() bool {
	return slices.ContainsFunc(i.Findings, func(f *seglog.CorruptionError) bool {
		fault := vfs.AsFault(f)
		return fault != nil && fault.Op != "read" && strings.HasSuffix(fault.Path, fileSuffix)
	})
}

// Inspect reads all files and verifies their SHA-256. Its errors are those of the file system.
func (s *Salvage) Inspect() (Inspection, error) {
	m := s.manifest
	found := Inspection{Generation: m.Generation, Start: m.Start, CleanPoint: m.CleanPoint, Floor: m.Floor, ManifestLost: s.lost != nil}
	if s.lost != nil {
		found.Unproven = s.unproven
		found.Findings = append(found.Findings, s.lost)
	}
	for i := range s.files {
		v, err := s.surveyed(i)
		if err != nil {
			return found, fmt.Errorf("read compacted prefix: %w", err)
		}
		if v.file.Bytes > 0 {
			found.Files, found.Bytes, found.Records = found.Files+1, found.Bytes+v.file.Bytes, found.Records+v.file.Records
		}
		if len(v.blocks) > 0 {
			found.IntactEnd = v.blocks[len(v.blocks)-1].next
		}
		found.Findings = append(found.Findings, v.findings...)
		for _, g := range clipRanges(v.unreadable, m.Start, m.CleanPoint) {
			if n := len(found.Unreadable) - 1; n >= 0 && found.Unreadable[n].Next >= g.First {
				found.Unreadable[n].Next = max(found.Unreadable[n].Next, g.Next)
			} else {
				found.Unreadable = append(found.Unreadable, g)
			}
		}
	}
	for _, v := range s.rejected {
		found.Findings = append(found.Findings, v.findings...)
	}
	if m.Generation == 0 {
		return found, nil
	}
	if err := s.inspectRuns(&found); err != nil {
		return found, err
	}
	_, found.OpenErr = Open(s.cfg, nil)
	if found.OpenErr != nil && !isCorruption(found.OpenErr) {
		return found, found.OpenErr
	}
	return found, nil
}

// Read is Store.Read up to the clean point, and stops before an UnreadableRange. If from is in one,
// or no batch lies between from and one, it returns a *seglog.CorruptionError that says where the
// range ends.
func (s *Salvage) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, Extent, error) {
	c := collector{limit: math.MaxInt64, maxBytes: maxBytes, minOne: minOne, copies: true, dst: dst, Extent: Extent{Next: from}}
	var err error
	for i := s.firstFile(from); i < len(s.files) && err == nil; i++ {
		var v survey
		if v, err = s.surveyed(i); err == nil {
			c.from = max(from, v.from)
			err = s.readFile(v, &c)
		}
	}
	switch {
	case err == nil:
		c.Next = max(from, s.manifest.CleanPoint)
	case err != errStop && c.Bytes == 0:
		return dst, Extent{}, fmt.Errorf("read compacted batches from offset %d: %w", from, err)
	}
	c.More = err != nil
	return c.dst, c.Extent, nil
}

// firstFile returns the first file that may have a batch or an unreadable range at or above an
// offset.
func (s *Salvage) firstFile(from batch.Offset) int {
	if s.lost != nil { // all are surveyed
		return 0
	}
	return len(s.files) - len(s.manifest.filesFrom(from))
}

// readFile adds the batches of a file to c, up to the first unreadable range that ends above
// c.from.
func (s *Salvage) readFile(v survey, c *collector) error {
	bad := UnreadableRange{math.MaxInt64, math.MaxInt64}
	if ranges := clipRanges(v.unreadable, c.from, math.MaxInt64); len(ranges) > 0 {
		bad = ranges[0]
	}
	err := s.eachBlock(v, c.from, bad.First, func(r *reader, b block) error {
		before := *c
		err := c.addBlock(r, b)
		if err != nil && err != errStop {
			*c = before
		}
		return err
	})
	if err == nil && bad.First < bad.Next {
		return corruptf(s.cfg.path(v.name), 0, "offsets %d to %d are unreadable; continue at offset %d", bad.First, bad.Next-1, bad.Next)
	}
	return err
}

// eachBlock calls visit with the intact blocks of a file that end above from and start below limit.
func (s *Salvage) eachBlock(v survey, from, limit batch.Offset, visit func(*reader, block) error) (err error) {
	var r *reader
	for _, b := range v.blocks {
		if b.next <= from || b.first >= limit {
			continue
		}
		if r == nil {
			if r, err = openReader(s.cfg.FS, s.cfg.path(v.name)); err != nil {
				return err
			}
			defer r.close()
		}
		if err := visit(r, b); err != nil {
			return err
		}
	}
	return nil
}
