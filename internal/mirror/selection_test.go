package mirror_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/mirror"
)

func TestExclusionsMatchWholeNamesAndWin(t *testing.T) {
	included, _ := mirror.NewSelection("pay.*", "")
	s, err := included.Excluding("pay|drill", "test-.*")
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]bool{"pay": false, "payments": true, "drill": false, "orders": false} {
		if got := s.Topic(name); got != want {
			t.Errorf("topic %s is selected = %v, want %v", name, got, want)
		}
	}
	for name, want := range map[string]bool{"test-1": false, "a-test-1": true, "pay": true} {
		if got := s.Group(name); got != want {
			t.Errorf("group %s is selected = %v, want %v", name, got, want)
		}
	}
	if _, err := included.Excluding("", "a)|(b"); err == nil {
		t.Error("an invalid pattern was accepted")
	}
}
