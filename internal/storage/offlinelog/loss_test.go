package offlinelog

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// closedGroup.corrupted explains changes such as "flip 6.keys".

func TestSettleReplacesAllSnapshotsThroughEveryCrash(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	disk := p.change(t, "00000000000000000010.base", func([]byte) []byte { return nil })
	if i := p.inspect(t, disk, boot1); !i.LacksStart || i.Err != nil || len(i.Log.Findings) != 1 {
		t.Fatalf("Inspect = %+v, want a log that opens and lacks its start", i)
	}
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		cfg := p.on(t, disk, boot)
		err := Settle(cfg, testRules{}, Loss{}, nil, func([]OffsetRange) {})
		must(t, err)
		wantKeysAfter(t, cfg, fmt.Sprint("before ", op), Loss{Tail: OffsetRange{keyedLogEnd, keyedLogEnd}})
		for name, content := range vfstest.ReadDir(t, disk, cfg.Dir) {
			if strings.HasSuffix(name, snapshot.Suffix) && !strings.HasSuffix(content, emptyBody) {
				t.Fatalf("before %v: %s does not follow from the first snapshot", op, name)
			}
		}
	}
	check(disk.KillClone(), boot1, errfs.Op{})
	err := Settle(p.on(t, errfs.Wrap(disk, p.atEachCrash(disk, check)), boot1), testRules{}, Loss{}, nil, func([]OffsetRange) {})
	must(t, err)
}

// Until the operator has the report, the replica stays closed and shows the whole loss.
func TestUnreportedLossKeepsTheReplicaClosed(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	disk := p.corrupted(t, "flip record 7.", "flip record 19.", "flip 6.keys")
	cfg, errBroken := p.on(t, disk, boot1), errors.New("broken pipe")
	loss := Inspect(cfg).Loss
	if err := DiscardCorrupt(cfg, testRules{}, loss, func() error { return errBroken }); !errors.Is(err, errBroken) {
		t.Fatalf("DiscardCorrupt = %v, want the error of the report", err)
	}
	if i := Inspect(cfg); !i.Salvageable || !reflect.DeepEqual(i.Loss, loss) || i.State.Term <= raftlog.ForcedTermJump {
		t.Errorf("salvageable %t with loss %+v in term %d, want %+v and a jump of the term", i.Salvageable, i.Loss, i.State.Term, loss)
	}
	_, _, openErr := raftlog.OpenGroup(cfg)
	settleErr := Settle(cfg, testRules{}, Loss{}, nil, func([]OffsetRange) {})
	if !errors.Is(openErr, raftlog.ErrLossUnfinished) || !raftlog.IsCorruption(openErr) || !errors.Is(settleErr, raftlog.ErrLossUnfinished) {
		t.Errorf("OpenGroup = %v, Settle = %v, want ErrLossUnfinished", openErr, settleErr)
	}

	corruptFile := disk.KillClone()
	vfstest.Overwrite(t, corruptFile, cfg.Dir+"/loss", 30, []byte{0xee})
	other := p.on(t, corruptFile, boot1)
	must(t, discardAsPlanned(other))
	wantKeysAfter(t, other, "corrupt loss file", loss)

	// A release that ignores the file has elected the replica.
	recorded, _ := cfg.State.Group(1)
	must(t, raftlog.Closed(cfg).EnterTerm(recorded.Term+1))
	wantKeysAfter(t, cfg, "outdated loss file", loss)
}

// The disk that has interrupted a repair may lose more before it is repeated.
func TestInterruptedRewindSurvivesLossOfAllSnapshots(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	disk := p.corrupted(t, "flip record 7.")
	cfg, errBroken := p.on(t, disk, boot1), errors.New("broken pipe")
	if err := DiscardCorrupt(cfg, testRules{}, Inspect(cfg).Loss, func() error { return errBroken }); !errors.Is(err, errBroken) {
		t.Fatalf("DiscardCorrupt = %v, want the error of the report", err)
	}
	must(t, raftlog.Closed(cfg).QuarantineSnapshots(func(raftid.Index) bool { return true }))
	must(t, discardAsPlanned(cfg))
}

func TestDiscardLosesNoMoreThanWasConfirmed(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	confirmed := p.inspect(t, p.corrupted(t, "flip record 7."), boot1).Loss
	for _, further := range []string{"flip record 9.", "flip record 19.", "remove 0.keys"} {
		disk := p.corrupted(t, "flip record 7.", further)
		before := vfstest.ReadDir(t, disk, p.cfg.Dir)
		err := DiscardCorrupt(p.on(t, disk, boot1), testRules{}, confirmed, nil)
		if err == nil || !maps.Equal(vfstest.ReadDir(t, disk, p.cfg.Dir), before) {
			t.Errorf("%s: DiscardCorrupt = %v, or files were changed", further, err)
		}
	}
}

// The caller moves committed offsets into the confirmed range, so its groups would skip or repeat the
// records that can be kept after all.
func TestDiscardKeepsNoOtherRangeThanWasConfirmed(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	confirmed := p.inspect(t, p.corrupted(t, "flip record 7.", "flip record 19."), boot1).Loss

	disk := p.corrupted(t, "flip record 7.")
	if kept := p.inspect(t, disk, boot1).Loss.Kept(); kept == confirmed.Kept() {
		t.Fatalf("both plans keep %v", kept)
	}

	before := vfstest.ReadDir(t, disk, p.cfg.Dir)
	err := DiscardCorrupt(p.on(t, disk, boot1), testRules{}, confirmed, nil)
	if err == nil || !maps.Equal(vfstest.ReadDir(t, disk, p.cfg.Dir), before) {
		t.Errorf("DiscardCorrupt = %v, or files were changed", err)
	}
}
