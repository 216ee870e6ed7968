package raftgroup

import (
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Without the ordering, small batches could starve a large one.
func TestMailboxAdmitsBlockedSubmittersInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := newMailbox[string]()
		if !box.put("first", MaxHeldBytes/2) {
			t.Fatal("closed")
		}
		enter := func(name string, size int) {
			go box.put(name, size)
			synctest.Wait()
		}
		entered := func(want ...string) {
			t.Helper()
			synctest.Wait()
			box.mu.Lock()
			defer box.mu.Unlock()
			if got := box.waiting.submissions[1:]; !slices.Equal(got, want) {
				t.Fatalf("admitted = %q, want %q", got, want)
			}
		}
		enter("larger than all", 2*MaxHeldBytes)
		enter("small", 1)
		enter("half", MaxHeldBytes/2)
		enter("last", 1)
		entered()
		box.release(MaxHeldBytes/2 - 1)
		entered()
		box.release(1) // nothing is held, so the large one is admitted alone
		entered("larger than all")
		box.release(2 * MaxHeldBytes)
		entered("larger than all", "small", "half", "last")
		box.release(1 + MaxHeldBytes/2 + 1)
		if box.held != 0 {
			t.Fatalf("held bytes = %d, want 0", box.held)
		}
	})
}

func TestMailboxAdmitsExactlyTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := newMailbox[int]()
		box.put(1, MaxHeldBytes-1)
		box.put(2, 1)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			box.put(3, 1)
		}()
		synctest.Wait()
		select {
		case <-ended:
			t.Fatal("admitted one byte more than the limit")
		default:
		}
		box.close()
		<-ended
		if box.put(4, 1) || box.held != MaxHeldBytes {
			t.Fatalf("closed mailbox accepted a submission; %d bytes held", box.held)
		}
		if in, more := box.take(mail[int]{}, true); !more || !slices.Equal(in.submissions, []int{1, 2}) {
			t.Fatalf("taken %v, more %v", in.submissions, more)
		}
		if _, more := box.take(mail[int]{}, true); more {
			t.Fatal("take on a closed, empty mailbox: more = true, want false")
		}
	})
}

// The largest batch fits into a mailbox that holds other messages. If it were dropped, the resend
// delay for so many bytes would be a minute.
func TestLargestBatchFitsIntoBusyMailbox(t *testing.T) {
	box := newMailbox[int]()
	box.receive(&pb.Message{Type: pb.MsgHeartbeat.Enum()})
	for range 2 {
		box.receive(&pb.Message{Type: pb.MsgApp.Enum(), Entries: []*pb.Entry{{Data: make([]byte, 64<<20)}}})
	}
	if in, _ := box.take(mail[int]{}, false); len(in.received) != 2 {
		t.Errorf("received %d messages, want the heartbeat and one batch", len(in.received))
	}
}
