// Package checklist judges a cluster by the checklist for production, for `oncemq cluster check` and
// the console. It is pure: package collect asks the brokers for the Snapshot.
//
// Invariants:
//
//  1. A check is OK only if everything that it needs is known.
//  2. Every finding ends after its fix. None rests on a counter that never falls.
//  3. The names of the checks are stable, because scripts pass them to --skip.
//
// To add a check, give it a row in checks, and describe it in the command's help.
package checklist

import (
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// IdempotenceCheck is the name of the only check that needs Topic.Batches.
const IdempotenceCheck = "idempotence"

// checks are in the order of the output.
var checks = []struct {
	name  string
	judge func(*verdict, *Snapshot)
}{
	{"payment-keys", checkPaymentKeys},
	{"key-settings", checkKeySettings},
	{"missing-keys", checkMissingKeys},
	{"key-window", checkKeyWindow},
	{IdempotenceCheck, checkIdempotence},
	{"sequence-reuse", checkSequenceReuse},
	{"retention", checkRetention},
	{"replicas", checkReplicas},
	{"min-insync", checkMinInSync},
	{"dead-letters", checkDeadLetters},
	{"mirrors", checkMirrors},
	{"security", checkSecurity},
	{"cluster-version", checkClusterVersion},
	{"earlier-defaults", checkEarlierDefaults},
}

// retiredCheck no longer exists, but the manual of the last release lets scripts skip it.
const retiredCheck = "auto-create"

// The values of Result.Status.
const (
	OK         = "ok"
	Failed     = "failed"
	NotChecked = "not_checked"
	Skipped    = "skipped"
)

// Result is the outcome of one check.
type Result struct {
	Check string `json:"check"` // the name of the check, such as "replicas"
	// Status is "ok", "failed" if there is a finding, "not_checked" if there is none but something
	// could not be examined, or "skipped".
	Status string `json:"status"`
	// Scope says what the check has examined, such as "3 topics", or why it was skipped.
	Scope string `json:"scope"`
	// SkippedTopics is the number of topics that the selection has kept from this check.
	SkippedTopics int       `json:"skipped_topics"`
	Findings      []Finding `json:"findings"`
	// NotChecked says what could not be examined, and why. A failed check can have entries too.
	NotChecked []string `json:"not_checked"`
}

// Finding is one risk of one subject.
type Finding struct {
	Kind    string `json:"kind"`    // "cluster", "node", "topic" or "group"
	Name    string `json:"name"`    // the node's ID or the subject's name, or empty for the cluster
	Problem string `json:"problem"` // what was found
	Risk    string `json:"risk"`    // what can happen because of it
	Fix     string `json:"fix"`     // what to do
	// Command is the shell command for the fix, if there is one.
	Command string `json:"command,omitempty"`
}

// Subject returns the kind and the name, such as "topic payments".
func (f Finding) Subject() string { return subject{f.Kind, f.Name}.String() }

// Options adapt Judge to its caller.
type Options struct {
	// Skip has the names of the checks to leave out.
	Skip []string
	// Flags are added to each command, so that it reaches the cluster that was checked.
	Flags string
}

// Names returns the names of all checks.
func Names() []string {
	names := make([]string, len(checks))
	for i, c := range checks {
		names[i] = c.name
	}
	return names
}

// CheckNames returns an error unless each of names is that of a check.
func CheckNames(names []string) error {
	for _, name := range names {
		if !slices.Contains(Names(), name) && name != retiredCheck {
			return fmt.Errorf("unknown check %.100q: must be one of %s", name, strings.Join(Names(), ", "))
		}
	}
	return nil
}

// Judge returns a result for every check.
func Judge(s *Snapshot, o Options) []Result {
	results := make([]Result, len(checks))
	for i, c := range checks {
		v := verdict{Result: Result{Check: c.name, Findings: []Finding{}, NotChecked: []string{}}, flags: o.Flags}
		switch {
		case slices.Contains(o.Skip, c.name):
			v.skip("on request")
		case s.Err != nil:
			v.Scope = "nothing"
			v.incomplete(s.Err)
		default:
			c.judge(&v, s)
			v.incomplete(s.Outdated)
		}
		results[i] = v.result()
	}
	return results
}

// subject is what a finding is about.
type subject struct{ kind, name string }

var theCluster = subject{kind: "cluster"}

func (n *Node) subject() subject { return subject{"node", fmt.Sprint(n.ID)} }

func (t *Topic) subject() subject { return subject{"topic", t.Name} }

func (g *Group) subject() subject { return subject{"group", g.Name} }

func (s subject) String() string {
	if s == theCluster {
		return s.kind
	}
	return s.kind + " " + s.name
}

// advice is the text that all findings of one sort share.
type advice struct{ risk, fix string }

// verdict collects the result of one check.
type verdict struct {
	Result
	flags    string
	unknowns []unknown
}

// unknown stands for all subjects that could not be examined for one reason.
type unknown struct {
	first  subject
	more   int
	reason string
}

func (v *verdict) add(s subject, a advice, command, problem string) {
	v.Findings = append(v.Findings, Finding{Kind: s.kind, Name: s.name, Problem: problem, Risk: a.risk, Fix: a.fix, Command: command})
}

func (v *verdict) skip(reason string) {
	v.Status = Skipped
	v.Scope = reason
}

// incomplete records the errors that are not nil, and reports whether there was one.
func (v *verdict) incomplete(errs ...error) (failed bool) {
	for _, err := range errs {
		if err != nil {
			failed = true
			v.NotChecked = append(v.NotChecked, err.Error())
		}
	}
	return failed
}

// knows reports whether err is nil, and otherwise records that s could not be examined.
func (v *verdict) knows(s subject, err error) bool {
	if err == nil {
		return true
	}

	reason := err.Error()
	if i := slices.IndexFunc(v.unknowns, func(u unknown) bool { return u.reason == reason }); i >= 0 {
		v.unknowns[i].more++
	} else {
		v.unknowns = append(v.unknowns, unknown{first: s, reason: reason})
	}
	return false
}

func (v *verdict) result() Result {
	for _, u := range v.unknowns {
		who := u.first.String()
		if u.more > 0 {
			who += " and " + humanize.Int(int64(u.more)) + " more"
		}
		v.NotChecked = append(v.NotChecked, who+": "+u.reason)
	}

	switch {
	case v.Status == Skipped:
		v.NotChecked = []string{}
	case len(v.Findings) > 0:
		v.Status = Failed
	case len(v.NotChecked) > 0:
		v.Status = NotChecked
	default:
		v.Status = OK
	}
	return v.Result
}

// command returns the command line of oncemq with a path such as "topic alter". name is its argument,
// or empty. The flags must be safe for a shell.
func (v *verdict) command(path, name string, flags ...string) string {
	if v.flags != "" {
		flags = append(slices.Clone(flags), v.flags)
	}

	words := []string{"oncemq", path}
	switch {
	case name == "":
		words = append(words, flags...)
	case strings.HasPrefix(name, "-"): // it would be taken for a flag
		words = slices.Concat(words, flags, []string{"--", textfile.ShellWord(name)})
	default:
		words = slices.Concat(words, []string{textfile.ShellWord(name)}, flags)
	}
	return strings.Join(words, " ")
}

func count(n int, thing string) string { return humanize.Count(int64(n), thing) }
