package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// client is a row of the table.
type client struct {
	name string
	// usual says that a run has it without --all.
	byDefault bool
	// needs are the programs that must be installed.
	needs []string
	build builder
}

// builder makes the program of a client from its sources below root, in a directory below dir, and returns the command to run.
type builder func(ctx context.Context, root, dir string) (command []string, err error)

var clients = []client{
	{"franz-go", true, nil, goProgram("franz")},
	{"sarama", true, nil, goProgram("sarama")},
	{"kafka-go", true, nil, goProgram("kafkago")},
	{"kcat", true, []string{"kcat"}, goProgram("kcat")},
	{"java", true, []string{"java", "javac", "mvn"}, javaProgram("4.4.0")},
	{"confluent-kafka", false, []string{"python3"}, pythonProgram("confluent.py")},
	{"kafka-python", false, []string{"python3"}, pythonProgram("kafkapython.py")},
	{"kafkajs", false, []string{"node", "npm"}, nodeProgram("kafkajs.js")},
	{"platformatic", false, []string{"node", "npm"}, nodeProgram("platformatic.js")},
	{"rdkafka", false, []string{"cargo", "cc", "make"}, rustProgram},
	{"java-3.9", false, []string{"java", "javac", "mvn"}, javaProgram("3.9.2")},
}

// clientNames are those of all, or of the usual ones.
func clientNames(all bool) (names []string) {
	for _, c := range clients {
		if all || c.byDefault {
			names = append(names, c.name)
		}
	}
	return names
}

// find returns the client with this name, or nil.
func find(name string) *client {
	i := slices.IndexFunc(clients, func(c client) bool { return c.name == name })
	if i < 0 {
		return nil
	}
	return &clients[i]
}

// prepare makes the program, and says what is missing for it.
func (c client) prepare(ctx context.Context, root, dir string) ([]string, error) {
	for _, name := range c.needs {
		if _, err := exec.LookPath(name); err != nil {
			return nil, fmt.Errorf("the client %s needs %s: %w", c.name, name, err)
		}
	}
	command, err := c.build(ctx, filepath.Join(root, "test", "conformance"), dir)
	if err != nil {
		return nil, fmt.Errorf("make the program of the client %s: %w", c.name, err)
	}
	return command, nil
}

// do runs a program that builds something.
func do(ctx context.Context, dir, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s in %s: %w\n%s", cmd, dir, err, out)
	}
	return nil
}

func goProgram(name string) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		path := filepath.Join(dir, name)
		return []string{path}, do(ctx, filepath.Join(root, "go"), "go", "build", "-o", path, "./"+name)
	}
}

// javaProgram takes the version of Kafka's client.
func javaProgram(version string) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		source, lib := filepath.Join(root, "java"), filepath.Join(dir, "java-"+version)
		err := do(ctx, source, "mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory="+lib, "-Dkafka.version="+version)
		if err != nil {
			return nil, err
		}
		path := filepath.Join(lib, "*")
		// A member of a group is a JVM of its own: these begin sooner than others.
		command := []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path + ":" + lib, "Client"}
		return command, do(ctx, source, "javac", "-cp", path, "-d", lib, "Client.java")
	}
}

// pythonProgram installs what requirements.txt has, once for all programs.
func pythonProgram(name string) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		source, environment := filepath.Join(root, "python"), filepath.Join(dir, "python")
		python := filepath.Join(environment, "bin", "python")
		command := []string{python, "-B", filepath.Join(source, name)}
		if _, err := os.Stat(environment); err == nil {
			return command, nil
		}
		if err := do(ctx, source, "python3", "-m", "venv", environment); err != nil {
			return nil, err
		}
		return command, do(ctx, source, python, "-m", "pip", "install", "-q", "--require-hashes", "-r", "requirements.txt")
	}
}

// nodeProgram installs what package-lock.json has, once for all programs. zstd came with version 22.15 of Node.js.
func nodeProgram(name string) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		copied := filepath.Join(dir, "node")
		command := []string{"node", filepath.Join(copied, name)}
		if _, err := os.Stat(copied); err == nil {
			return command, nil
		}
		if err := do(ctx, root, "node", "-e", "if (!zlib.zstdCompress) { console.log(`Node.js 22.22 or later is needed, this is ${process.version}`); process.exit(1) }"); err != nil {
			return nil, err
		}
		if err := os.CopyFS(copied, os.DirFS(filepath.Join(root, "node"))); err != nil {
			return nil, fmt.Errorf("copy test/conformance/node: %w", err)
		}
		return command, do(ctx, copied, "npm", "ci", "--ignore-scripts")
	}
}

// rustProgram takes a minute or two: it compiles librdkafka, too.
func rustProgram(ctx context.Context, root, dir string) ([]string, error) {
	target := filepath.Join(dir, "rust")
	return []string{filepath.Join(target, "debug", "conformance")},
		do(ctx, filepath.Join(root, "rust"), "cargo", "build", "-q", "--locked", "--target-dir", target)
}
