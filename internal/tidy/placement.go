package tidy

import (
	"fmt"
	"go/ast"
	"strings"
)

// level is how high a package stands.
type level int

const (
	unknown level = -1
	// support is test support: it may import what it needs, and nothing but tests and other support imports it.
	support level = 100
)

// placement is where a package belongs.
type placement struct {
	dir   string // ends with a slash: all that lie below it
	level level
}

// placements is the table of levels. A package imports lower levels only.
var placements = []placement{
	{"internal/invariant", 0},
	{"internal/batch", 0},

	{"internal/dedupe", 1},
	{"internal/budget", 1},
	{"internal/fetchsession", 1},
	{"internal/group", 1},
	{"internal/meta", 1},
	{"internal/position", 1},
	{"internal/record", 1},
	{"internal/recordtext", 1},
	{"internal/seldom", 1},
	{"internal/setting", 1},
	{"internal/wire", 1},
	{"internal/vfs", 1},

	{"internal/founding", 2},
	{"internal/pipeline", 2},
	{"internal/seglog", 2},
	{"internal/raftlog", 3},
	{"internal/peer", 3},
	{"internal/replica", 4},
	{"internal/node", 5},

	{"internal/coordinator", 5},

	{"internal/server", 6},
	{"internal/console", 6},
	{"internal/cli", 6},
	{"internal/configuration", 6},

	{"internal/broker", 7},

	{"cmd/oncemq", 8},

	{"internal/vfs/memfs", support},
	{"internal/vfs/errfs", support},
	{"internal/history", support},
	{"internal/rawkafka", support},
	{"internal/testbroker", support},
	{"internal/lossy", support},
	{"internal/apachekafka", support},
	{"internal/sim", support},
	{"internal/tidy", support},
	{"campaign/", support},
	{"conformance", support},
	{"conformance/", support},
	{"test/", support},
}

// pure are the packages that are functions of what they are given and nothing else.
var pure = map[string]bool{"internal/invariant": true, "internal/batch": true, "internal/dedupe": true, "internal/meta": true, "internal/group": true}

// everywhere is imported by packages of its own level too.
const everywhere = "internal/invariant"

func checkLevels(t *tree, report reporter) {
	for _, p := range t.packages {
		here := p.placed()
		if here.level == unknown {
			report(p.files[0], p.files[0].syntax.Name.Pos(), p.dir,
				"package %s has no level: enter it in the table of internal/tidy/placement.go", p.dir)
			continue
		}
		for _, f := range p.files {
			f.imports(func(spec *ast.ImportSpec, path, _ string) {
				dir, ours := strings.CutPrefix(path, module+"/")
				if !ours || dir == p.dir || dir == everywhere {
					return
				}
				if wrong := here.mayNotImport((&pkg{dir: dir}).placed(), f.test); wrong != "" {
					report(f, spec.Pos(), f.name, "%s (%s) imports %s: %s", p.dir, here.level, dir, wrong)
				}
			})
		}
	}
}

// mayNotImport says why a package that is placed here may not import another one; "" when it may.
func (here placement) mayNotImport(other placement, inTest bool) string {
	switch {
	case other.level == unknown:
		return "it has no level"
	case here.level == support || other.level == support && inTest || other.level < here.level:
		return ""
	case other.level == support:
		return "that is test support; move what the product needs into a package with a level"
	}
	return fmt.Sprintf("that is %s, and only lower levels may be imported: declare an interface here, or move the code down", other.level)
}

func (l level) String() string {
	if l == support {
		return "test support"
	}
	return fmt.Sprintf("level %d", int(l))
}
