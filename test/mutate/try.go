package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// goPackage is a package to mutate.
type goPackage struct {
	importPath string
	name       string // directory, relative to the module root
	dir        string
	files      []string
	rapid      bool // its tests use rapid, which has its own flags
}

// load resolves package patterns and finds the module root.
func load(ctx context.Context, patterns []string) (root string, packages []*goPackage, err error) {
	args := append([]string{"list", "-json=ImportPath,Dir,GoFiles,TestImports,XTestImports,Module"}, patterns...)
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", nil, fmt.Errorf("list packages: %w", err)
	}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct {
			ImportPath, Dir                    string
			GoFiles, TestImports, XTestImports []string
			Module                             struct{ Dir string }
		}
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return root, packages, nil
		} else if err != nil {
			return "", nil, fmt.Errorf("list packages: %w", err)
		}
		root = p.Module.Dir
		name, err := filepath.Rel(root, p.Dir)
		if err != nil {
			return "", nil, fmt.Errorf("list packages: %w", err)
		}
		packages = append(packages, &goPackage{
			importPath: p.ImportPath, name: filepath.ToSlash(name), dir: p.Dir, files: p.GoFiles,
			rapid: slices.Contains(slices.Concat(p.TestImports, p.XTestImports), "pgregory.net/rapid"),
		})
	}
}

// outcome is the result of testing a mutant.
type outcome int

const (
	killed            outcome = iota // a test failed or panicked
	timedOut                         // exceeded the CPU time limit
	equal                            // no test failed, and equivalent.txt lists it
	uncompiled                       // does not compile
	survived                         // no test failed
	wronglyEquivalent                // a test failed although equivalent.txt lists it
	numOutcomes
)

// limits restricts a mutant's test run. CPU time does not depend on machine load; the wall-clock
// limit only ends deadlocked tests.
type limits struct {
	cpuSeconds int
	real       time.Duration
}

// testPlan is derived from a test run of the unmodified package.
type testPlan struct {
	limits
	// stages holds the flags of test runs that together cover all tests. The quick tests come
	// first, since they kill most mutants.
	stages [][]string
}

// memoryKiB limits a mutant's address space.
const memoryKiB = 4 << 20

// try runs a package's tests against each mutant, and prints survivors and wrongly listed
// equivalents.
func try(ctx context.Context, cfg config, p *goPackage, mutants []*mutant, out io.Writer) (counts [numOutcomes]int, err error) {
	tmp, err := os.MkdirTemp("", "mutate")
	if err != nil {
		return counts, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	plan, err := baseline(ctx, cfg, p, tmp)
	if err != nil {
		return counts, err
	}
	queue := make(chan *mutant)
	var mu sync.Mutex // guards counts, firstErr and out
	var firstErr error
	var workers sync.WaitGroup
	for i := range cfg.parallel {
		dir := filepath.Join(tmp, fmt.Sprint(i))
		workers.Go(func() {
			for m := range queue {
				f, err := m.try(ctx, p, plan, dir)
				mu.Lock()
				counts[f]++
				if firstErr == nil {
					firstErr = err
				}
				switch f {
				case survived:
					fmt.Fprintf(out, "SURVIVED  %s\n", m)
				case wronglyEquivalent:
					fmt.Fprintf(out, "KILLED, but listed in %s: %s\n", equivalentFile, m)
				}
				mu.Unlock()
			}
		})
	}
	for _, m := range mutants {
		queue <- m
	}
	close(queue)
	workers.Wait()
	return counts, firstErr
}

// baseline runs the tests of the unmodified package, which must pass, and derives the test plan.
func baseline(ctx context.Context, cfg config, p *goPackage, tmp string) (testPlan, error) {
	binary := filepath.Join(tmp, "baseline.test")
	if text, err := compile(ctx, p, binary); err != nil {
		return testPlan{}, fmt.Errorf("compile the tests of %s: %w\n%s", p.name, err, text)
	}
	start := time.Now()
	cmd := tests(ctx, p, binary, limits{cpuSeconds: 600, real: 10 * time.Minute}, "-test.run", cfg.run, "-test.v")
	text, err := cmd.CombinedOutput()
	if err != nil {
		return testPlan{}, fmt.Errorf("run the tests of unmodified %s: %w\n%s", p.name, err, text)
	}
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return testPlan{
		limits: limits{cpuSeconds: int((2*cpu + 2*time.Second) / time.Second), real: 10*time.Since(start) + 30*time.Second},
		stages: stages(string(text), cfg.run),
	}, nil
}

// quick is the maximum duration of a test in the first stage.
const quick = 100 * time.Millisecond

// stages splits the tests that match run into stages, given their -test.v output.
func stages(text, run string) [][]string {
	var first []string
	for _, m := range regexp.MustCompile(`(?m)^--- PASS: (\w+) \(([0-9.]+s)\)$`).FindAllStringSubmatch(text, -1) {
		if took, err := time.ParseDuration(m[2]); err == nil && took <= quick {
			first = append(first, m[1])
		}
	}
	if len(first) == 0 {
		return [][]string{{"-test.run", run}}
	}
	pattern := "^(" + strings.Join(first, "|") + ")$"
	return [][]string{{"-test.run", pattern}, {"-test.run", run, "-test.skip", pattern}}
}

// try compiles a mutant in dir and runs the tests.
func (m *mutant) try(ctx context.Context, p *goPackage, plan testPlan, dir string) (outcome, error) {
	changed, overlay, binary := filepath.Join(dir, "changed.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "mutant.test")
	text, err := json.Marshal(map[string]any{"Replace": map[string]string{m.path: changed}})
	if err == nil {
		err = errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(changed, m.apply(), 0o644), os.WriteFile(overlay, text, 0o644))
	}
	if err != nil {
		return uncompiled, err
	}
	if _, err := compile(ctx, p, binary, "-overlay", overlay); err != nil {
		return uncompiled, ctx.Err()
	}
	for _, stage := range plan.stages {
		if _, err = tests(ctx, p, binary, plan.limits, stage...).CombinedOutput(); err != nil {
			break
		}
	}
	if err := ctx.Err(); err != nil {
		return uncompiled, err
	}
	died, ok := errors.AsType[*exec.ExitError](err)
	switch {
	case err == nil && m.reason != "":
		return equal, nil
	case err == nil:
		return survived, nil
	case !ok:
		return uncompiled, fmt.Errorf("run the tests of %s: %w", m, err)
	case m.reason != "":
		return wronglyEquivalent, nil
	case died.Sys().(syscall.WaitStatus).Signaled():
		return timedOut, nil
	}
	return killed, nil
}

func compile(ctx context.Context, p *goPackage, binary string, args ...string) ([]byte, error) {
	compile := []string{"test", "-c", "-tags=integration", "-vet=off", "-p=1", "-ldflags=-s -w", "-o", binary}
	args = slices.Concat(compile, args, []string{p.importPath})
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = p.dir
	// garbage collection takes a third of the compiler's time
	cmd.Env = append(os.Environ(), "GOGC=off", "GOMEMLIMIT=1GiB")
	return cmd.CombinedOutput()
}

// tests returns the command that runs a test binary within limits. A shell sets the limits and then
// execs the binary.
func tests(ctx context.Context, p *goPackage, binary string, plan limits, flags ...string) *exec.Cmd {
	script := fmt.Sprintf(`ulimit -t %d; ulimit -v %d 2>/dev/null; exec "$0" "$@"`, plan.cpuSeconds, memoryKiB)
	args := append([]string{"-c", script, binary, "-test.short", "-test.failfast", "-test.timeout", plan.real.String()}, flags...)
	if p.rapid { // use the same inputs for every mutant, and skip shrinking
		args = append(args, strings.Fields("-rapid.seed=1 -rapid.nofailfile -rapid.shrinktime=0s")...)
	}
	cmd := exec.CommandContext(ctx, "sh", args...)
	cmd.Dir = p.dir
	return cmd
}
