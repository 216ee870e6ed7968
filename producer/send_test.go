package producer

import "testing"

// franz-go waits for a new topic on a goroutine of its own, which uses the context of the topic's
// first record and can outlive that record.
func TestRecordContextOutlivesItsSend(t *testing.T) {
	t.Parallel()
	p := open(t, startScripted(t).addr(), "")
	s, err := newSend(p.config, &Record{Topic: "t"}, nil)
	if err != nil {
		t.Fatal(err)
	}

	ctx := s.record.Context
	s.release()
	if ctx.Done() != nil || ctx.Err() != nil {
		t.Errorf("the context of a finished record can end: %v", ctx.Err())
	}
}
