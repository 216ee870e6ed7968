package lint

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// coreDirs hold the deterministic core, which the simulator replays by seed. Subdirectories count.
var coreDirs = []string{
	"internal/base", "internal/kafka", "internal/storage", "internal/replication",
	"internal/cluster/controller", "internal/cluster/metadata", "internal/cluster/moverules",
	"internal/consumergroup/assignor", "internal/consumergroup/classic", "internal/consumergroup/consumer", "internal/consumergroup/store",
	"internal/consumergroup/sharegroup", "internal/transaction/txnrules",
	"internal/server/fetch/session", "internal/adminclient/offsetspec", "internal/cli/recordfmt",
}

// shellDirs lie below coreDirs, but open files and connections for clients.
var shellDirs = []string{"internal/kafka/clientsecurity"}

// testDirs hold test support code.
var testDirs = []string{
	"test", "internal/testutil", "internal/tools/verify",
	"internal/storage/vfs/errfs", "internal/storage/vfs/memfs",
}

func (p *pkg) under(dirs []string) bool {
	return slices.ContainsFunc(dirs, func(d string) bool { return strings.HasPrefix(p.dir+"/", d+"/") })
}

func (p *pkg) core() bool { return p.under(coreDirs) && !p.under(shellDirs) && !p.under(testDirs) }

// Finding is one violation of a rule.
type Finding struct {
	Rule string
	// Place is what an exception must name: a file, or "file:function".
	Place string
	File  string
	Line  int
	Text  string
}

// String formats the finding like a compiler error.
func (f Finding) String() string { return fmt.Sprintf("%s:%d: %s: %s", f.File, f.Line, f.Rule, f.Text) }

// rules return their findings with Rule left empty.
var rules = map[string]func(*tree) []Finding{
	"maporder":     checkMapOrder,
	"concurrency":  checkConcurrency,
	"invariants":   checkInvariants,
	"conditions":   checkConditions,
	"layers":       checkLayers,
	"sleep":        checkSleep,
	"links":        checkLinks,
	"packagetable": checkPackageTable,
}

// exception allows the findings of one rule at one place.
type exception struct{ rule, place, reason string }

// Check applies all rules to the repository at the root of fsys. It returns an error if a file
// cannot be read or parsed.
func Check(fsys fs.FS) ([]Finding, error) { return check(fsys, exceptions) }

func check(fsys fs.FS, allowed []exception) ([]Finding, error) {
	t, err := load(fsys)
	if err != nil {
		return nil, err
	}
	var findings []Finding
	for name, rule := range rules {
		for _, f := range rule(t) {
			f.Rule = name
			findings = append(findings, f)
		}
	}
	findings = applyExceptions(findings, allowed)
	slices.SortFunc(findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Text, b.Text))
	})
	return findings, nil
}

// applyExceptions removes the allowed findings and adds one for each invalid exception.
func applyExceptions(findings []Finding, allowed []exception) []Finding {
	used := make([]bool, len(allowed))
	findings = slices.DeleteFunc(findings, func(f Finding) bool {
		i := slices.IndexFunc(allowed, func(e exception) bool { return e.rule == f.Rule && e.place == f.Place })
		if i >= 0 {
			used[i] = true
		}
		return i >= 0
	})
	for i, e := range allowed {
		var problem string
		switch {
		case !used[i]:
			problem = "is unused"
		case e.reason == "":
			problem = "has no reason"
		default:
			continue
		}
		findings = append(findings, Finding{"exceptions", e.place, "test/lint/allow.go", 1,
			fmt.Sprintf("the exception to %s for %s %s", e.rule, e.place, problem)})
	}
	return findings
}
