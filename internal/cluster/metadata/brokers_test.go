package metadata

import (
	"fmt"
	"strings"
	"testing"
)

func TestListenersNeedVersion2(t *testing.T) {
	c := &testCluster{t: t, State: New()}
	c.ok(&CreateCluster{ID: number(1), FirstProducerIDBlock: 1})
	register := &RegisterNode{Node: 1, Nonce: c.newID(), Host: "h", Port: 1}
	c.ok(register)
	snapshot := string(c.AppendTo(nil))
	if MinVersion(register) != Version1 || strings.Contains(string(Encode(register))+snapshot, "listeners") {
		t.Errorf("without listeners, the format of cluster version 1 must stay: %s and %s", Encode(register), snapshot)
	}
	register.Nonce, register.Listeners = c.newID(), []Listener{{"a", "h", 1}}
	c.rejected(register, ErrNotFinalized, "named listeners")
	if MinVersion(register) != Version2 {
		t.Error("a registration with listeners may enter the log at version 1")
	}
	if _, err := Parse([]byte(strings.Replace(snapshot, `"port":1`, `"port":1,"listeners":[{"name":"a","host":"h","port":1}]`, 1))); err == nil {
		t.Error("Parse accepts listeners at version 1")
	}
}

func TestRegistrationReplacesListeners(t *testing.T) {
	c := newTestCluster(t, 1)
	with := func(listeners ...Listener) *RegisterNode {
		return &RegisterNode{Node: 1, Nonce: c.newID(), Host: "first", Port: 1, Listeners: listeners}
	}
	want := func(want string) {
		t.Helper()
		var got []string
		for _, name := range []string{DefaultListener, "a", "b"} {
			if b, ok := c.View().Brokers()[0].At(name); ok {
				got = append(got, fmt.Sprintf("%s=%s:%d", name, b.Host, b.Port))
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("addresses = %q, want %q", got, want)
		}
	}
	c.ok(with(Listener{"a", "first", 1}, Listener{"b", "second", 2}))
	want("a=first:1 b=second:2")
	c.ok(with(Listener{DefaultListener, "first", 1}, Listener{"b", "third", 3}))
	want("default=first:1 b=third:3")
	c.ok(with())
	want("default=first:1")

	c.rejected(with(Listener{"a", "h", 1}, Listener{"a", "h", 2}), ErrInvalidNode, "two listeners named a")
	c.rejected(with(Listener{"A", "h", 1}), ErrInvalidNode, "invalid listener name")
	c.rejected(with(Listener{"a", "h\n", 1}), ErrInvalidNode, "printable")
	c.rejected(with(Listener{"a", "h", 0}), ErrInvalidNode, "port 0")
	c.rejected(with(make([]Listener, ListenersMax+1)...), ErrInvalidNode, "the limit is 16")
}
