package wire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestShareLocksNeedAllCounts(t *testing.T) {
	var p kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition
	want := ShareLocks{Locked: 1, DeadLetters: 2, Delayed: 3}
	SetShareLocks(&p, want)
	if got, ok := ShareLocksOf(&p); got != want || !ok {
		t.Errorf("locks = %+v, %v, want %+v", got, ok, want)
	}

	b, _ := findTag(&p.UnknownTags, shareLocksTag)
	p.UnknownTags.Set(shareLocksTag, b[:16])
	if got, ok := ShareLocksOf(&p); got != (ShareLocks{}) || ok {
		t.Errorf("locks of 16 bytes = %+v, %v, want none", got, ok)
	}
}
