package consumer

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

func TestCheck(t *testing.T) {
	long := strings.Repeat("x", store.NameMax+1)
	regex := func(pattern string) func(*Heartbeat) { return func(h *Heartbeat) { h.Regex = &pattern } }
	for name, c := range map[string]struct {
		change func(*Heartbeat)
		want   error
	}{
		"a join":                     {func(*Heartbeat) {}, nil},
		"a v0 join without ID":       {func(h *Heartbeat) { h.Member = "" }, nil},
		"a v1 join without ID":       {func(h *Heartbeat) { h.Member, h.RequireID = "", true }, ErrInvalidRequest},
		"a heartbeat without ID":     {func(h *Heartbeat) { h.Member, h.Epoch = " ", 1 }, ErrInvalidRequest},
		"a leave without ID":         {func(h *Heartbeat) { h.Member, h.Epoch = "", -1 }, ErrInvalidRequest},
		"no group":                   {func(h *Heartbeat) { h.Group = "" }, ErrInvalidRequest},
		"an empty instance ID":       {func(h *Heartbeat) { h.Instance = new("") }, ErrInvalidRequest},
		"an empty rack":              {func(h *Heartbeat) { h.Rack = new("") }, ErrInvalidRequest},
		"epoch -3":                   {func(h *Heartbeat) { h.Epoch, h.Instance = -3, new("i") }, ErrInvalidRequest},
		"epoch -2":                   {func(h *Heartbeat) { h.Epoch, h.Instance = -2, new("i") }, nil},
		"epoch -2 without instance":  {func(h *Heartbeat) { h.Epoch = -2 }, ErrInvalidRequest},
		"a join without a timeout":   {func(h *Heartbeat) { h.RebalanceTimeout = -1 }, ErrInvalidRequest},
		"a join without a list":      {func(h *Heartbeat) { h.Owned = nil }, ErrInvalidRequest},
		"a join with partitions":     {func(h *Heartbeat) { h.Owned = make([]TopicPartitions, 1) }, ErrInvalidRequest},
		"a join without topics":      {func(h *Heartbeat) { h.Topics = nil }, ErrInvalidRequest},
		"a join with only a regex":   {func(h *Heartbeat) { h.Topics, h.Regex = nil, new("") }, nil},
		"a heartbeat without fields": {func(h *Heartbeat) { *h = Heartbeat{Group: "g", Member: "a", Epoch: 1, RebalanceTimeout: -1} }, nil},
		"the longest group ID":       {func(h *Heartbeat) { h.Group = long[1:] }, nil},
		"a long group ID":            {func(h *Heartbeat) { h.Group = long }, ErrInvalidRequest},
		"a long member ID":           {func(h *Heartbeat) { h.Member = long }, ErrInvalidRequest},
		"a long rack":                {func(h *Heartbeat) { h.Rack = &long }, ErrInvalidRequest},
		"too many topics":            {func(h *Heartbeat) { h.Topics = slices.Repeat([]string{long}, 256) }, ErrInvalidRequest},
		"too many partitions": {func(h *Heartbeat) {
			h.Epoch, h.Owned = 1, []TopicPartitions{{Partitions: make([]int32, partitionsMax+1)}}
		}, ErrInvalidRequest},
		"an unknown assignor":    {func(h *Heartbeat) { h.Assignor = &long }, ErrUnsupportedAssignor},
		"an open bracket":        {regex("a["), ErrInvalidRegex},
		"unbalanced parentheses": {regex("a)(b"), ErrInvalidRegex},
		"a lookahead":            {regex("(?=a)"), ErrInvalidRegex},
		"the longest regex":      {regex(long[:regexBytesMax]), nil},
		"a long regex":           {regex(long[:regexBytesMax+1]), ErrInvalidRegex},
		"a counted repetition":   {regex(`[\w.-]{1,249}`), nil},
		"many repetitions":       {regex(strings.Repeat(".{1000}", 10)), ErrInvalidRegex},
		"many Unicode classes":   {regex(strings.Repeat(`\pL`, 200)), ErrInvalidRegex},
		"a few Unicode classes":  {regex(`\pL\PN[é\x{100}]`), nil},
		"many folded ranges":     {regex("(?i)" + strings.Repeat("[B-\U0001E942]", 1000)), ErrInvalidRegex},
		"many escaped ranges":    {regex("(?i)" + strings.Repeat(`[B-\x{1E942}]`, 100)), ErrInvalidRegex},
	} {
		h := joining("a", "t")
		c.change(&h)
		if _, err := DefaultSettings().Check(&h); !errors.Is(err, c.want) || err != nil && len(err.Error()) > 400 {
			t.Errorf("%s: %.500v, want %v in a short message", name, err, c.want)
		}
	}
	if _, err := (Settings{Disabled: true}).Check(new(joining("a"))); err != ErrDisabled {
		t.Errorf("with the protocol disabled: %v, want %v", err, ErrDisabled)
	}
}
