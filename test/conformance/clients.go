package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// client is a client library under test, and a row of the compatibility table.
type client struct {
	name string
	// byDefault is set for the clients that run without --all.
	byDefault bool
	// needs lists the programs that must be installed.
	needs []string
	build builder
}

// builder builds a client program from its sources below root into dir, and returns the command to
// run.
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

// clientNames returns the names of all clients, or of the default ones.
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

// prepare checks for the required tools and builds the client program.
func (c client) prepare(ctx context.Context, root, dir string) ([]string, error) {
	for _, name := range c.needs {
		if _, err := exec.LookPath(name); err != nil {
			return nil, fmt.Errorf("client %s needs %s: %w", c.name, name, err)
		}
	}
	command, err := c.build(ctx, filepath.Join(root, "test", "conformance"), dir)
	if err != nil {
		return nil, fmt.Errorf("build client %s: %w", c.name, err)
	}
	return command, nil
}

// do runs a build command in dir.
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

// javaProgram builds the Java program with the given version of kafka-clients.
func javaProgram(version string) builder { return javaClasses("java/pom.xml", version, "Client") }

// javaClasses builds classes of the directory java, of which the first is the program. kafkaVersion
// is empty if the pom.xml selects the version of kafka-clients.
func javaClasses(pom, kafkaVersion string, classes ...string) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		lib := filepath.Join(dir, classes[0]+kafkaVersion)
		var properties []string
		if kafkaVersion != "" {
			properties = []string{"-Dkafka.version=" + kafkaVersion}
		}
		if err := apachekafka.DownloadJars(ctx, filepath.Join(root, pom), lib, properties...); err != nil {
			return nil, err
		}

		path := filepath.Join(lib, "*")
		args := []string{"-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", path, "-d", lib}
		for _, class := range classes {
			args = append(args, class+".java")
		}

		// Each consumer group member is its own JVM, and these options speed up its start.
		command := []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path + ":" + lib, classes[0]}
		return command, do(ctx, filepath.Join(root, "java"), "javac", args...)
	}
}

// pythonProgram runs a program with the packages of requirements.txt.
func pythonProgram(name string) builder {
	return pythonIn("requirements.txt", name, func(ctx context.Context, environment string) error {
		return do(ctx, "", "python3", "-m", "venv", environment)
	})
}

// oldPythonProgram runs a program with the packages of requirements-old.txt, which do not work in a
// current Python.
func oldPythonProgram(name string) builder {
	return pythonIn("requirements-old.txt", name, func(ctx context.Context, environment string) error {
		return do(ctx, "", "micromamba", "create", "-qy", "-p", environment, "-c", "conda-forge", "python=3.9", "pip")
	})
}

// pythonIn creates an environment with the requirements, once for all programs that use them.
func pythonIn(requirements, name string, create func(ctx context.Context, environment string) error) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		source := filepath.Join(root, "python")
		environment := filepath.Join(dir, "python-"+strings.TrimSuffix(requirements, ".txt"))
		python := filepath.Join(environment, "bin", "python")
		command := []string{python, "-B", filepath.Join(source, name)}
		if _, err := os.Stat(environment); err == nil {
			return command, nil
		}

		if err := create(ctx, environment); err != nil {
			return nil, err
		}
		return command, do(ctx, source, python, "-m", "pip", "install", "-q", "--require-hashes", "-r", requirements)
	}
}

// nodeProgram installs package-lock.json once for all Node.js programs. zstd needs Node.js 22.15.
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

// rustProgram takes a minute or two, because it also compiles librdkafka.
func rustProgram(ctx context.Context, root, dir string) ([]string, error) {
	target := filepath.Join(dir, "rust")
	return []string{filepath.Join(target, "debug", "conformance")},
		do(ctx, filepath.Join(root, "rust"), "cargo", "build", "-q", "--locked", "--target-dir", target)
}
