package lint

import (
	"fmt"
	"slices"
	"strings"
)

// layers lists the subsystems under internal/, lowest first. Each may import only those before it.
var layers = []string{
	"base",
	"sys",
	"kafka",
	"adminclient",
	"recordclient",
	"security",
	"httplimit",
	"storage",
	"replication",
	"cluster",
	"coordination",
	"consumergroup",
	"transaction",
	"offline",
	"backup",
	"mirror",
	"outbox",
	"checklist",
	"server",
	"httpserver",
	"broker",
	"tools/localcluster",
	"tools/verify",
	"tools/bench",
	"tools/demo",
	"cli",
	"testutil",
}

// layerOf returns the position in layers of a directory of the module, or -1.
func layerOf(dir string) int {
	return slices.IndexFunc(layers, func(l string) bool { return strings.HasPrefix(dir+"/", "internal/"+l+"/") })
}

// checkLayers reports internal packages that belong to no layer or import a higher one, and commands
// other than serve that import the HTTP server. Tests may import any package.
func checkLayers(t *tree) []Finding {
	var findings []Finding
	for _, p := range t.packages {
		if !strings.HasPrefix(p.dir, "internal/") {
			continue
		}
		own := layerOf(p.dir)
		if own < 0 {
			findings = append(findings, Finding{Place: p.dir, File: p.dir, Line: 1,
				Text: "the package belongs to no layer in test/lint/layers.go"})
			continue
		}
		for _, f := range p.files {
			for _, spec := range f.syntax.Imports {
				dir, inModule := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
				switch {
				case !inModule || f.test:
				case layerOf(dir) > own:
					findings = append(findings, t.finding(f, spec.Pos(), fmt.Sprintf("%s is above %s", dir, layers[own])))
				case layers[own] == "cli" && p.dir != "internal/cli/serve" && strings.HasPrefix(dir, "internal/httpserver"):
					findings = append(findings, t.finding(f, spec.Pos(), "only cli/serve may import "+dir))
				}
			}
		}
	}
	return findings
}
