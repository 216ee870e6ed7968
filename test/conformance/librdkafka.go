package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// librdkafkaTests are librdkafka's tests that send transactions to a broker. 0098 produces with
// librdkafka and also with the Java client.
var librdkafkaTests = []string{"0098_consumer_txn", "0103_transactions", "0129_fetch_aborted_msgs"}

// runClass stands in for the script of a Kafka release, through which 0098 starts its Java
// producer.
const runClass = `#!/bin/sh
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$CLASSPATH:$KAFKA_PATH/libs/*" "$@"
`

// runLibrdkafka builds and runs librdkafkaTests. It needs cargo, Maven, a JDK, make, a C++
// compiler, and RapidJSON, without which 0098 is skipped.
func runLibrdkafka(ctx context.Context, env suiteEnv) (string, testResults, error) {
	tree, kafka := filepath.Join(env.dir, "librdkafka"), filepath.Join(env.dir, "kafka")
	version, err := copyLibrdkafka(ctx, env.sources, tree)
	if err != nil {
		return "", nil, err
	}
	if err := buildLibrdkafka(ctx, tree); err != nil {
		return "", nil, err
	}
	if err := do(ctx, filepath.Join(env.sources, "java"), "mvn", "-q", "-B", "dependency:copy-dependencies",
		"-DoutputDirectory="+filepath.Join(kafka, "libs"), "-Dkafka.version=4.4.0"); err != nil {
		return "", nil, err
	}
	tests := filepath.Join(tree, "tests")
	if err := errors.Join(os.Mkdir(filepath.Join(kafka, "bin"), 0o755),
		os.WriteFile(filepath.Join(kafka, "bin", "kafka-run-class.sh"), []byte(runClass), 0o755),
		os.WriteFile(filepath.Join(tests, "test.conf"), []byte("bootstrap.servers="+strings.Join(env.cluster.Addrs(), ",")+"\n"), 0o644),
	); err != nil {
		return "", nil, fmt.Errorf("configure librdkafka's tests: %w", err)
	}
	results := make(testResults)
	for _, test := range librdkafkaTests {
		cmd := exec.CommandContext(ctx, "./test-runner", "-L") // -L leaves out the tests without a broker
		cmd.Dir = tests
		cmd.Env = append(os.Environ(), "TESTS="+test[:4], "TEST_KAFKA_VERSION=4.4.0", "RDKAFKA_TEST_CONF=test.conf", "KAFKA_PATH="+kafka,
			"LD_LIBRARY_PATH=../src:../src-cpp", "MAKEFLAGS=CLASSES=TransactionProducerCli.class")
		output, err := cmd.CombinedOutput()
		results.addLibrdkafka(test, string(output), err)
	}
	return version, results, nil
}

// copyLibrdkafka copies librdkafka's sources from the crate that test/conformance/rust pins, and
// returns their version.
func copyLibrdkafka(ctx context.Context, sources, tree string) (string, error) {
	var metadata struct {
		Packages []struct {
			Name, Version string
			Manifest      string `json:"manifest_path"`
		}
	}
	if err := readJSON(ctx, filepath.Join(sources, "rust"), &metadata, "cargo", "metadata", "--locked", "--format-version=1"); err != nil {
		return "", err
	}
	for _, crate := range metadata.Packages {
		if crate.Name == "rdkafka-sys" {
			if err := os.CopyFS(tree, os.DirFS(filepath.Join(filepath.Dir(crate.Manifest), "librdkafka"))); err != nil {
				return "", fmt.Errorf("copy librdkafka: %w", err)
			}
			_, version, _ := strings.Cut(crate.Version, "+")
			return version, nil
		}
	}
	return "", errors.New("test/conformance/rust does not depend on rdkafka-sys")
}

// buildLibrdkafka builds the library, and a test runner with only librdkafkaTests.
func buildLibrdkafka(ctx context.Context, tree string) error {
	if err := omitOtherTests(filepath.Join(tree, "tests")); err != nil {
		return fmt.Errorf("select librdkafka's tests: %w", err)
	}
	if err := do(ctx, tree, "./configure", "--disable-optimization", "--disable-debug-symbols",
		"--disable-ssl", "--disable-gssapi", "--disable-curl", "--disable-zstd", "--disable-lz4-ext"); err != nil {
		return err
	}
	jobs := fmt.Sprint("-j", runtime.NumCPU())
	if err := do(ctx, tree, "make", jobs, "libs"); err != nil {
		return err
	}
	return do(ctx, tree, "make", jobs, "-C", "tests", "test-runner")
}

// omitOtherTests removes the sources of the other tests, which would take minutes to compile. The
// runner refers to every test, so a weak symbol that fails takes the place of each.
func omitOtherTests(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "[08]*-*.c*"))
	if err != nil {
		return err
	}
	for _, file := range files {
		if !slices.ContainsFunc(librdkafkaTests, func(test string) bool { return test[:4] == filepath.Base(file)[:4] }) {
			if err := os.Remove(file); err != nil {
				return err
			}
		}
	}
	runner, err := os.ReadFile(filepath.Join(dir, "test.c"))
	if err != nil {
		return err
	}
	var omitted []byte
	for _, match := range regexp.MustCompile(`(?m)^_TEST_DECL\((\w+)\)`).FindAllSubmatch(runner, -1) {
		omitted = fmt.Appendf(omitted, "__attribute__((weak)) int main_%s(int argc, char **argv) { return 1; }\n", match[1])
	}
	return os.WriteFile(filepath.Join(dir, "0000-omitted.c"), omitted, 0o644)
}

// librdkafkaCase matches the line with which a case of a test ends.
var librdkafkaCase = regexp.MustCompile(`\[ (do_test_.*?): (PASS|SKIP)`)

// addLibrdkafka adds the results of a test and its cases from the runner's output and exit status.
func (results testResults) addLibrdkafka(test, output string, exit error) {
	summary := regexp.MustCompile(`\|\S* ` + test + ` +\| +(\w+) \|`).FindStringSubmatch(output)
	for _, match := range librdkafkaCase.FindAllStringSubmatch(output, -1) {
		results[test+"/"+match[1]] = testResult{map[string]verdict{"PASS": testPassed, "SKIP": testSkipped}[match[2]], output}
	}
	switch {
	case exit != nil || summary == nil:
		results[test] = testResult{testFailed, fmt.Sprintf("%s\ntest-runner: %v", output, exit)}
	case summary[1] != "PASSED":
		results[test] = testResult{testSkipped, output}
	default:
		results[test] = testResult{testPassed, output}
	}
}
