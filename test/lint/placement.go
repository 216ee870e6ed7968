package lint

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
	{"internal/base/invariant", 0},
	{"internal/kafka/batch", 0},

	{"internal/replication/dedupe", 1},
	{"internal/base/memlimit", 1},
	{"internal/server/fetch/session", 1},
	{"internal/consumergroup/classic", 1},
	{"internal/cluster/metadata", 1},
	{"internal/cli/offsetspec", 1},
	{"internal/kafka/record", 1},
	{"internal/cli/recordfmt", 1},
	{"internal/base/loglimit", 1},
	{"internal/base/settings", 1},
	{"internal/kafka/wire", 1},
	{"internal/storage/vfs", 1},

	{"internal/cluster/bootstrap", 2},
	{"internal/replication/reorder", 2},
	{"internal/storage/seglog", 2},
	{"internal/storage/raftlog", 3},
	{"internal/cluster/transport", 3},
	{"internal/replication/replica", 4},
	{"internal/cluster/node", 5},

	{"internal/consumergroup/coordinator", 5},

	{"internal/server", 6},
	{"internal/httpserver", 6},
	{"internal/cli", 6},
	{"internal/broker/config", 6},

	{"internal/broker", 7},

	{"cmd/oncemq", 8},

	{"internal/storage/vfs/memfs", support},
	{"internal/storage/vfs/errfs", support},
	{"internal/verify/history", support},
	{"internal/verify/rawclient", support},
	{"internal/testutil/brokerproc", support},
	{"internal/verify/faultproxy", support},
	{"internal/testutil/apachekafka", support},
	{"internal/testutil/sim", support},
	{"test/lint", support},
	{"campaign/", support},
	{"conformance", support},
	{"conformance/", support},
	{"test/", support},
}

// pure are the packages that are functions of what they are given and nothing else.
var pure = map[string]bool{"internal/base/invariant": true, "internal/kafka/batch": true, "internal/replication/dedupe": true, "internal/cluster/metadata": true, "internal/consumergroup/classic": true}

// everywhere is imported by packages of its own level too.
const everywhere = "internal/base/invariant"

func checkLevels(t *tree, report reporter) {
	for _, p := range t.packages {
		here := p.placed()
		if here.level == unknown {
			report(p.files[0], p.files[0].syntax.Name.Pos(), p.dir,
				"package %s has no level: enter it in the table of test/lint/placement.go", p.dir)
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
