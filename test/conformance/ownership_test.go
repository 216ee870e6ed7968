//go:build integration

package main

import (
	"strings"
	"testing"
)

func TestLedgerDetectsTwoOwners(t *testing.T) {
	for _, tt := range []struct {
		first string // the changes of the first member; the second gets t 0 at time 20
		end   int64
		ok    bool
	}{
		{"assigned t 0 10,revoked t 0 19", 30, true},
		{"assigned t 0 10,revoked t 0 21", 30, false},
		{"assigned t 0 10", 19, true},
		{"assigned t 0 10", 21, false},
		{"assigned t 1 10,assigned u 0 10", 30, true},
		{"assigned t 0 25", 30, false},
	} {
		l := newLedger()
		if err := l.change("second", []string{"assigned t 0 20"}); err != nil {
			t.Fatal(err)
		}
		if err := l.change("first", strings.Split(tt.first, ",")); err != nil {
			t.Fatal(err)
		}
		l.end("first", tt.end)
		if err := l.checkOwners(); (err == nil) != tt.ok {
			t.Errorf("%s, ended at %d: checkOwners = %v", tt.first, tt.end, err)
		}
	}
}

func TestLedgerDetectsMissingAndRedeliveredRecords(t *testing.T) {
	l, ends := newLedger(), map[topicPartition]int64{{"t", 0}: 2}
	first, err := l.receive([]string{"0 0 t", "0 1 u"})
	if err != nil || l.checkReceived(ends) == nil {
		t.Fatalf("receive = %v, or the missing offset 1 was not detected", err)
	}
	if _, err := l.receive([]string{"0 0 t", "0 1 t"}); err != nil || l.checkReceived(ends) != nil {
		t.Fatalf("redelivery before the commit: receive = %v, checkReceived = %v", err, l.checkReceived(ends))
	}
	l.commit(first)
	if _, err := l.receive([]string{"0 0 t"}); err == nil {
		t.Error("redelivery after the commit was not detected")
	}
}
