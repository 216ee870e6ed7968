package cmdutil

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestMessagesPrintAboveStatusLine(t *testing.T) {
	var b strings.Builder
	n := &Reporter{w: &b, Terminal: true}
	n.Printf("one")
	n.SetStatus("10 %")
	n.SetStatus("20 %")
	n.Printf("two %d", 2)
	n.ClearStatus()
	n.SetStatus("30 %")
	n.ClearStatus()
	n.ClearStatus()
	line := func(text string) string { return "\r\x1b[K\x1b[?7l" + text + "\x1b[?7h" }
	want := "oncemq: one\n" + line("10 %") + line("20 %") + "\r\x1b[Koncemq: two 2\n" + line("30 %") + "\r\x1b[K"
	if b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}

func TestStatusLineIsHiddenWithoutTerminal(t *testing.T) {
	var b strings.Builder
	e := Env{Err: &b, Now: time.Now}
	e.Reporter().Watch(func(time.Duration) string { return "10 %" })()
	n := e.Reporter()
	n.SetStatus("10 %")
	n.Printf("one")
	n.ClearStatus()
	if b.String() != "oncemq: one\n" {
		t.Errorf("%q", b.String())
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		end := Env{Err: &b, ErrTerminal: true, Now: time.Now}.Reporter().Watch(func(took time.Duration) string { return took.String() })
		<-time.After(2*ProgressInterval + 1)
		end()
		if want := "\r\x1b[K" + autowrapOff + "250ms" + autowrapOn + "\r\x1b[K" + autowrapOff + "500ms" + autowrapOn + "\r\x1b[K"; b.String() != want {
			t.Errorf("got %q, want %q", b.String(), want)
		}
	})
}

func TestProgressNeverGoesBack(t *testing.T) {
	var out strings.Builder
	now := time.Unix(100, 0)
	v := waitView{reporter: &Reporter{w: &out, now: func() time.Time { return now }}}
	for _, x := range []struct {
		seconds time.Duration
		left    WorkLeft
	}{{0, WorkLeft{4, 0, "a"}}, {1, WorkLeft{3, 0, "too soon"}}, {5, WorkLeft{1, stepBytes, "b"}}, {5, WorkLeft{8, 0, "c"}}, {5, WorkLeft{8, 0, "c"}}} {
		now = now.Add(x.seconds * time.Second)
		v.update(x.left, adminapi.Status{})
	}
	if want := "oncemq: 0 %: a\noncemq: 50 %: b, 1.0 MB to copy\noncemq: 50 %: c\n"; out.String() != want {
		t.Errorf("lines = %q, want %q", out.String(), want)
	}
}
