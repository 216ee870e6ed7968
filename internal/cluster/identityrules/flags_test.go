package identityrules

import (
	"errors"
	"strings"
	"testing"
)

func TestFlagsMustSuitTheDirectory(t *testing.T) {
	a, b, both := []string{"a:1"}, []string{"b:1"}, []string{"a:1", "b:1"}
	single, oldSingle := &Identity{Node: 1, Member: true, Finalized: true}, &Identity{Node: 1, Member: true}
	founder := &Identity{Node: 2, Founders: both, Member: true, MultiNode: true, Finalized: true}
	oldFounder := &Identity{Node: 2, Founders: both, Member: true, MultiNode: true}
	x, y := Seed{Cluster: "x"}, Seed{Cluster: "y"}
	for name, c := range map[string]struct {
		evidence Evidence
		want     error
		text     string
	}{
		"pinned cluster":    {Pinned{Want: "x", Stored: "x"}, nil, ""},
		"other cluster":     {Pinned{Want: "x", Stored: "y", Joins: true}, ErrWrongCluster, "found y"},
		"unmounted volume":  {Pinned{Want: "x"}, ErrNoCluster, "mounted, or start"},
		"unmounted founder": {Pinned{Want: "x", Founds: true}, ErrNoCluster, "add --join"},
		"new disk":          {Pinned{Want: "x", Founds: true, Joins: true}, nil, ""},

		"seeds of one cluster":     {Found{"", []Seed{x, x}}, nil, ""},
		"seeds of two clusters":    {Found{"", []Seed{x, y}}, ErrJoin, "one cluster"},
		"seed matches the pin":     {Found{"x", []Seed{x}}, nil, ""},
		"seed contradicts the pin": {Found{"x", []Seed{y}}, ErrJoin, "--cluster-id is x"},

		"single node grows":        {Configured{single, 1, "a:1", nil, nil}, nil, ""},
		"single node as a founder": {Configured{single, 0, "a:1", both, nil}, ErrFounders, "without founders"},
		"founder moves":            {Configured{founder, 0, "c:1", nil, a}, nil, ""},
		"other node ID":            {Configured{founder, 1, "b:1", both, nil}, ErrJoin, "data belongs to node 2"},
		"no peer listener":         {Configured{Stored: founder}, ErrFounders, "with --peer-listen"},

		"version 1: single node":    {Configured{Stored: oldSingle}, nil, ""},
		"version 1: it grows":       {Configured{oldSingle, 0, "a:1", nil, nil}, ErrJoin, "once without --peer-listen"},
		"version 1: founder":        {Configured{oldFounder, 0, "b:1", both, nil}, nil, ""},
		"version 1: no list":        {Configured{oldFounder, 0, "b:1", nil, a}, ErrFounders, "with that list"},
		"version 1: other position": {Configured{oldFounder, 0, "a:1", both, nil}, ErrFounders, "cannot change"},
		"version 1: other list":     {Configured{oldFounder, 0, "b:1", []string{"c:1", "b:1"}, nil}, ErrFounders, "cannot change"},

		"empty: single node":       {Configured{}, nil, ""},
		"empty: sole founder":      {Configured{nil, 1, "a:1", a, nil}, nil, ""},
		"empty: joins":             {Configured{nil, 7, "b:1", nil, both}, nil, ""},
		"empty: joins itself":      {Configured{nil, 0, "b:1", nil, b}, ErrJoin, "another node"},
		"empty: other position":    {Configured{nil, 1, "b:1", both, nil}, ErrFounders, "is founder 2"},
		"empty: only a listener":   {Configured{Self: "a:1"}, ErrFounders, "needs --founders or --join"},
		"empty: only a node ID":    {Configured{Node: 2}, ErrJoin, "needs --join"},
		"--founders was forgotten": {Configured{Stored: &Identity{Node: 2, Founders: both}}, ErrFounders, "has not joined"},
		"--join was forgotten":     {Configured{Stored: &Identity{}}, ErrJoin, "has not been admitted"},
	} {
		d := (&Machine{Dir: "data"}).Step(c.evidence)
		if d.Wait != "" || !errors.Is(d.Refusal, c.want) || c.want != nil && !strings.Contains(d.Refusal.Error(), c.text) {
			t.Errorf("%s: decision = %+v, want the refusal %v with %q", name, d, c.want, c.text)
		}
	}
}
