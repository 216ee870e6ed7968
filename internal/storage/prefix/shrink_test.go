package prefix

import (
	"errors"
	"strings"
	"testing"
)

func TestReplacedFileShrinksInSteps(t *testing.T) {
	stop := errors.New("stop")
	for name, c := range map[string]struct {
		pinned bool
		pause  error
		pauses int
	}{
		"unused":   {pauses: 2},
		"canceled": {pause: stop, pauses: 1},
		"pinned":   {pinned: true},
	} {
		t.Run(name, func(t *testing.T) {
			disk := newDisk(t)
			s := openOn(t, disk)
			check(t, replace(s, nil, 10, [][]byte{newBatch(0, 1, 2*shrinkStepBytes, 1), newBatch(5, 1, 100, 1)}))
			old, pin := s.Manifest().Files[0], s.Pin()
			if !c.pinned {
				pin.Release()
			}
			pass, pauses := s.BeginPass(), 0
			added, err := writeFile(pass, batchesAt(5))
			check(t, err)
			err = pass.Publish(Change{Remove: []File{old}, Add: []File{added}, Pause: func() error {
				pauses++
				wantBases(t, s, 5)
				names, err := disk.List(s.cfg.Dir)
				if all := strings.Join(names, " "); err != nil || strings.Contains(all, old.Name()) {
					t.Errorf("files while shrinking = %s, %v, want no %s", all, err, old.Name())
				}
				return c.pause
			}})
			if pass.Close(); !errors.Is(err, c.pause) || pauses != c.pauses {
				t.Errorf("Publish = %v after %d pauses, want %v after %d", err, pauses, c.pause, c.pauses)
			}
			if c.pinned {
				check(t, pin.ReadAt(old, make([]byte, 1), old.Bytes-1))
				pin.Release()
			}
			wantOnlyListed(t, disk, s)
		})
	}
}
