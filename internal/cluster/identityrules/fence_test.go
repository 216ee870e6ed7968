package identityrules

import (
	"errors"
	"testing"
	"time"
)

// fenceAfter returns a fence that has admitted the processes from 1 to last in turn.
func fenceAfter(last uint64) *Fence {
	f := new(Fence)
	for process := range last {
		f.Admit(process + 1)
		f.Admit(process + 1)
	}
	return f
}

// Process 3 is admitted, and has replaced process 2, which had replaced process 1.
func TestFence(t *testing.T) {
	known := Directory{Disk: [16]byte{1}, Admitted: 5, Sequence: 20, Process: 3}
	current := func(process uint64) Directory { return Directory{known.Disk, 5, 20, process, false} }
	older := func(process uint64) Directory { return Directory{known.Disk, 5, 19, process, false} }
	for name, c := range map[string]struct {
		claim    Claim
		want     error
		admitted uint64
	}{
		"reconnect":                 {Claim{Claimed: older(3), Connected: true}, nil, 3},
		"restart":                   {Claim{Claimed: current(4)}, nil, 3},
		"unnoticed restart":         {Claim{Claimed: current(4), Connected: true, Now: echoWait}, nil, 3},
		"predecessor may run":       {Claim{Claimed: current(4), Connected: true, Now: echoWait - 1}, ErrOccupied, 3},
		"older copy of a live node": {Claim{Claimed: older(4), Connected: true}, ErrOccupied, 3},
		"older copy of a dead node": {Claim{Claimed: older(4)}, ErrRestored, 3},
		"late handshake":            {Claim{Claimed: older(2), Generation: 1}, ErrOccupied, 3},
		"replaced process returns":  {Claim{Claimed: older(2), Generation: 2}, ErrSuperseded, 0},
		"earlier process returns":   {Claim{Claimed: older(1), Generation: 2}, ErrSuperseded, 3},
		"retired disk returns":      {Claim{Claimed: Directory{Admitted: 4, Process: 2}, Generation: 2}, ErrRetired, 3},
	} {
		f := fenceAfter(3)
		c.claim.Known = known
		if _, verdict := f.Judge(c.claim); !errors.Is(verdict, c.want) || f.Process() != c.admitted {
			t.Errorf("%s: verdict = %v with process %d admitted, want %v and %d", name, verdict, f.Process(), c.want, c.admitted)
		}
	}
}

// judgeAt returns the verdict on a process whose directory is in order.
func judgeAt(f *Fence, process uint64, now time.Duration) error {
	_, verdict := f.Judge(Claim{Claimed: Directory{Process: process}, Generation: f.Generation(), Now: now, Connected: true})
	return verdict
}

func TestRivalIsFencedOnceBothHaveRun(t *testing.T) {
	f := fenceAfter(1)
	for _, c := range []struct {
		rival uint64
		now   time.Duration
		want  error
	}{
		{5, 0, ErrOccupied}, {6, 1, ErrOccupied}, {5, rivalWait - 1, ErrOccupied},
		{5, rivalWait, ErrSuperseded}, {6, rivalWait, ErrOccupied}, {6, rivalWait + 1, ErrSuperseded},
	} {
		f.NoteAlive(c.now)
		if verdict := judgeAt(f, c.rival, c.now); !errors.Is(verdict, c.want) || f.Process() != 1 {
			t.Errorf("%+v: verdict = %v with process %d admitted", c, verdict, f.Process())
		}
	}
	if f.contest(7, f.alive) || f.contest(7, time.Hour) {
		t.Error("a rival was fenced although the admitted process has echoed nothing since its first attempt")
	}
}

func TestFenceRemembersALimitedNumberOfProcesses(t *testing.T) {
	f := fenceAfter(1000)
	if len(f.former) != formerMax || cap(f.former) > 2*formerMax || f.former[0] != (event[int64]{1000 - formerMax, 1000 - formerMax}) {
		t.Errorf("former = %v with capacity %d, want the last %d", f.former, cap(f.former), formerMax)
	}
	for process := range uint64(1000) {
		f.contest(process, 0)
	}
	if len(f.rivals) != rivalsMax || cap(f.rivals) > 2*rivalsMax {
		t.Errorf("rivals has length %d and capacity %d, want rivalsMax", len(f.rivals), cap(f.rivals))
	}
	if f.Admit(7); len(f.rivals) > 0 {
		t.Error("rivals were kept after a new process was admitted")
	}
}

// Processes 1 and 2 have fenced each other, and an operator has started process 3 before they exit.
func TestFencedProcessCannotFenceTheNext(t *testing.T) {
	f := fenceAfter(2)
	_ = judgeAt(f, 1, 0)
	f.Admit(3)
	for _, fenced := range []uint64{1, 2} {
		if verdict := judgeAt(f, fenced, 0); !errors.Is(verdict, ErrSuperseded) || f.Process() != 3 {
			t.Errorf("verdict on process %d = %v with process %d admitted, want ErrSuperseded and 3", fenced, verdict, f.Process())
		}
	}
}
