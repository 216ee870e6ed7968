package seglog

import (
	"bytes"
	"testing"
)

// After a process crash, one bit of a synced entry is flipped and the index file is missing. The
// valid entries after it were acknowledged, so Open must fail or quarantine them.
func TestEntriesAfterCorruptionSurviveMissingIndex(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	changed := s.file(t, name)
	changed[s.points[2].Position+20] ^= 1
	s = s.with(t, name, changed).with(t, s.last+indexSuffix, nil)
	after := changed[s.points[3].Position:] // 4 intact entries
	l, report, err := Open(s.cfg, OpenOptions{RecoveryPoint: s.points[2], SameBoot: true})
	if err != nil {
		return // rejecting the log is correct
	}
	must(t, l.Close())
	for name, content := range files(t, s.disk, testDir) {
		if bytes.Contains([]byte(content), after) {
			t.Logf("kept in %s", name)
			return
		}
	}
	t.Errorf("%d bytes of intact, synced entries were deleted: %+v", len(after), report)
}
