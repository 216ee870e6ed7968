package raftgroup

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

func always() bool { return true }

func TestOnlyOneGoroutineRunsATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := newMailbox[int]()
		if box.borrow(always) {
			t.Fatal("borrowed from a loop that is not waiting")
		}
		taken := make(chan []int, 1)
		take := func() {
			in, _ := box.take(mail[int]{}, always)
			taken <- in.submissions
		}
		go take()
		synctest.Wait()
		if box.borrow(func() bool { return false }) || !box.borrow(always) || box.borrow(always) {
			t.Fatal("want exactly one borrower, and only of a short turn")
		}
		box.put(1, 0)
		if synctest.Wait(); len(taken) > 0 {
			t.Fatal("the loop runs during a borrowed turn")
		}
		if box.giveBack(); box.borrow(always) {
			t.Fatal("a borrower overtakes earlier mail")
		}
		if got := <-taken; !slices.Equal(got, []int{1}) {
			t.Fatalf("taken %v, want [1]", got)
		}

		go take()
		synctest.Wait()
		box.borrow(always)
		box.close()
		if synctest.Wait(); len(taken) > 0 {
			t.Fatal("the loop ends during a borrowed turn")
		}
		box.giveBack()
		<-taken
	})
}

// A pooled buffer is rebuilt from its first byte, so all sizes of a pool must have the same capacity.
func TestPayloadPoolsHaveOneSizeEach(t *testing.T) {
	data := bytes.Repeat([]byte{1}, 1<<pooledMaxBits+1)
	sizes := make(map[any]int)
	for n := 1<<pooledMinBits + 1; n < len(data); n++ {
		pool, size := payloadPool(&pb.Entry{Data: data[:n]})
		if known, ok := sizes[pool]; pool == nil || ok && known != size || size < n || size > n+n/8 {
			t.Fatalf("%d bytes get a buffer of %d, in a pool of %d", n, size, known)
		}
		sizes[pool] = size
	}
	command := raftlog.EncodeCommand(seglog.KindKeys, data[:4096]) // state machines keep these
	for _, unpooled := range [][]byte{nil, data[:1<<pooledMinBits], data, command} {
		e := &pb.Entry{Data: unpooled}
		if pool, _ := payloadPool(e); pool != nil || !bytes.Equal(copyPayload(e), unpooled) {
			t.Errorf("entry of %d bytes is pooled or copied wrongly", len(unpooled))
		}
	}
}
