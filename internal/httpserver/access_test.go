package httpserver

import (
	"slices"
	"testing"
)

func TestOnlyLoopbackNamesOfAHostsFileAreAliases(t *testing.T) {
	got := LoopbackAliases("127.0.1.1\ta.example a # b\r\n\n#127.0.0.1 c\n192.0.2.1 d\n0.0.0.0 e\nno address\n::1 f")
	if want := []string{"a.example", "a", "f"}; !slices.Equal(got, want) {
		t.Errorf("aliases = %q, want %q", got, want)
	}
}
