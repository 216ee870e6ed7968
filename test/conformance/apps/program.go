package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// A program is an application's process. If it exits before kill, the check fails at once.
type program struct {
	process *apachekafka.Process
	killed  atomic.Bool
}

// start starts a command whose output is appended to NAME.log.
func (f *fixture) start(name string, command ...string) (*program, error) {
	process, err := apachekafka.StartProcess(f.path(name+".log"), command[0], command[1:]...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	p := &program{process: process}
	f.cleanups = append(f.cleanups, p.kill)
	go func() {
		<-process.Done()
		if !p.killed.Load() {
			f.abort(fmt.Errorf("%s exited:\n%s", name, process.Output()))
		}
	}()
	return p, nil
}

// kill sends SIGKILL and waits for the exit.
func (p *program) kill() error {
	p.killed.Store(true)
	return p.process.Kill()
}

// java returns the command that runs a class or a source file with the dependencies of
// PROJECT/pom.xml, which it downloads on first use.
func (f *fixture) java(ctx context.Context, project string, args ...string) ([]string, error) {
	classPath, err := f.classPath(ctx, project)
	if err != nil {
		return nil, err
	}
	// Native libraries are unpacked to java.io.tmpdir, where a killed JVM leaves them.
	return append([]string{"java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Djava.io.tmpdir=" + f.dir,
		"-Dorg.slf4j.simpleLogger.showDateTime=true", "-cp", classPath}, args...), nil
}

// classPath returns a project's jars, followed by the check's directory for compiled classes.
func (f *fixture) classPath(ctx context.Context, project string) (string, error) {
	lib := filepath.Join(f.downloads, "lib", project)
	if _, err := os.Stat(lib); err != nil {
		if err := apachekafka.DownloadJars(ctx, f.source(filepath.Join(project, "pom.xml")), lib); err != nil {
			return "", err
		}
	}
	return filepath.Join(lib, "*") + ":" + f.path(classesDir), nil
}

// python returns the command that runs a project's script with the packages of
// PROJECT/requirements.txt, which it installs on first use.
func (f *fixture) python(ctx context.Context, project, script string) ([]string, error) {
	environment := filepath.Join(f.downloads, "python", project)
	python := filepath.Join(environment, "bin", "python")
	command := []string{python, f.source(filepath.Join(project, script))}
	if _, err := os.Stat(environment); err == nil {
		return command, nil
	}

	if _, err := output(ctx, "python3", "-m", "venv", environment); err != nil {
		return nil, err
	}
	requirements := f.source(filepath.Join(project, "requirements.txt"))
	_, err := output(ctx, python, "-m", "pip", "install", "-q", "--no-compile", "--require-hashes", "-r", requirements)
	return command, err
}

// mirror returns a command of `oncemq mirror` whose destination is the check's cluster.
func (f *fixture) mirror(args ...string) []string {
	return slices.Concat([]string{f.binary, "mirror"}, args, []string{"-b", f.oncemq.bootstrap()})
}

// classesDir is the directory of compile's output.
const classesDir = "classes"

// compile compiles a project's source file, unless the check has already compiled one.
func (f *fixture) compile(ctx context.Context, project, file string) error {
	if _, err := os.Stat(f.path(classesDir)); err == nil {
		return nil
	}
	classPath, err := f.classPath(ctx, project)
	if err == nil {
		_, err = output(ctx, "javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", classPath, "-d", f.path(classesDir), f.source(filepath.Join(project, file)))
	}
	return err
}

// output runs a command to its end and returns what it has printed.
func output(ctx context.Context, command ...string) (string, error) {
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("run %s: %w\n%s", command[0], err, out)
	}
	return string(out), err
}
