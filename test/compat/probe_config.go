package compat

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// The layout of these lines is cobra's. helpFlag captures shorthand, name, argument and usage.
	helpCommands = regexp.MustCompile(`(?m)^Available Commands:\n((?:  .*\n)+)`)
	helpFlag     = regexp.MustCompile(`(?m)^  (?:(-\w),|   ) --([\w-]+)( \S+)?  +(.*)$`)
	helpDefault  = regexp.MustCompile(`\(default ("[^"]*"|[\w.-]+)\)$`)
	// helpProperty matches a producer property with its default in the help of produce.
	helpProperty = regexp.MustCompile(`(?m)^  ([a-z.]+=\S+)$`)
)

// probeHelp adds the facts in the help of a command and its subcommands. It returns their flag
// names by command.
func (p *prober) probeHelp(command string) map[string][]string {
	help, _ := p.run(p.command(nil, append(strings.Fields(command), "--help")...))
	name := strings.TrimSpace("oncemq " + command)
	p.add("command %s", name)
	flags := map[string][]string{}
	_, flagSection, _ := strings.Cut(help, "\nFlags:\n")
	for _, m := range helpFlag.FindAllStringSubmatch(flagSection, -1) {
		shorthand, flag, argument, usage := m[1], m[2], m[3], m[4]
		flags[command] = append(flags[command], flag)
		if argument == "" {
			p.add("flag %s --%s: takes no value", name, flag)
		} else {
			p.add("flag %s --%s: takes a value", name, flag)
		}
		if shorthand != "" {
			p.add("flag %s --%s: shorthand %s", name, flag, shorthand)
		}
		if value := helpDefault.FindStringSubmatch(usage); value != nil {
			p.add("flag %s --%s: default %s", name, flag, value[1])
		}
	}
	if command == "produce" {
		for _, m := range helpProperty.FindAllStringSubmatch(help, -1) {
			p.add("producer-property %s", m[1])
		}
	}
	if list := helpCommands.FindStringSubmatch(help); list != nil {
		for line := range strings.Lines(list[1]) {
			maps.Copy(flags, p.probeHelp(strings.TrimSpace(command+" "+strings.Fields(line)[0])))
		}
	}
	return flags
}

// serveValues has a value other than the default for each flag of serve that is a config key.
var serveValues = map[string]any{
	"advertise": "kafka.invalid:1", "data": "elsewhere", "founders": []any{"a.invalid:4", "b.invalid:4", "c.invalid:4"},
	"http": "127.0.0.1:2", "listen": "127.0.0.1:1", "log-format": "json", "log-level": "debug",
	"peer-advertise": "a.invalid:4", "peer-listen": "127.0.0.1:4", "pprof": true, "rack": "east",
}

// probeConfiguration sets every config key by flag, by environment variable and by file, and adds
// what serve --check-config makes of it. No broker is started.
func (p *prober) probeConfiguration(serveFlags []string) {
	values := map[string]any{}
	for _, flag := range serveFlags {
		if value, ok := serveValues[flag]; ok {
			values[flag] = value
		}
	}
	defaults, _ := p.run(p.command(nil, "serve", "--check-config", "--json"))
	for _, row := range jsonLines(defaults) {
		p.add("config %s: default %s, source %s", row["key"], toJSON(row["value"]), row["source"])
		if key := fmt.Sprint(row["key"]); strings.HasPrefix(key, "broker.") {
			values[key] = row["value"]
		}
	}
	p.checkConfig("flags", values, nil, configFlags(values)...)
	p.checkConfig("environment", values, configVariables(values))
	p.writeFile("all.toml", configFile(values))
	p.checkConfig("file", values, nil, "--config", "all.toml")

	// These settings have no default, and each overrides a setting in a larger unit.
	for _, key := range []string{"broker.log.retention.minutes", "broker.log.retention.ms", "broker.log.roll.ms"} {
		one := map[string]any{key: 90}
		p.checkConfig("flags", one, nil, configFlags(one)...)
		p.checkConfig("environment", one, configVariables(one))
		p.writeFile("one.toml", configFile(one))
		p.checkConfig("file", one, nil, "--config", "one.toml")
	}

	p.writeFile("low.toml", "data = 'file'\nrack = 'file'\nlog-level = 'warn'\n")
	env := []string{"ONCEMQ_CONFIG=low.toml", "ONCEMQ_DATA=environment", "ONCEMQ_RACK=environment",
		"ONCEMQ_SERVICE_HOST=set-by-kubernetes"}
	p.checkConfig("flag over environment over ONCEMQ_CONFIG", map[string]any{"data": nil, "rack": nil, "log-level": nil},
		env, "--data", "flag")

	const bootstrap = "bootstrap.invalid:1"
	if help, _ := p.run(p.command([]string{"ONCEMQ_BOOTSTRAP=" + bootstrap}, "produce", "--help")); strings.Contains(help, bootstrap) {
		p.add("environment ONCEMQ_BOOTSTRAP: is the default of --bootstrap")
	}
}

// checkConfig adds the resulting value and source of the keys of values.
func (p *prober) checkConfig(via string, values map[string]any, env []string, args ...string) {
	cmd := p.command(env, append([]string{"serve", "--check-config", "--json"}, args...)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, code := p.run(cmd)
	if code != 0 {
		p.failed("serve --check-config with "+via, fmt.Errorf("exit code %d: %s", code, &stderr))
	}
	for _, row := range jsonLines(out) {
		if _, ok := values[fmt.Sprint(row["key"])]; ok {
			p.add("config %s: %s gives %s, source %s", row["key"], via, toJSON(row["value"]), row["source"])
		}
	}
}

func configFlags(values map[string]any) (args []string) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if setting, ok := strings.CutPrefix(key, "broker."); ok {
			args = append(args, "--set", setting+"="+plainText(values[key]))
		} else {
			args = append(args, "--"+key+"="+plainText(values[key]))
		}
	}
	return args
}

func configVariables(values map[string]any) (env []string) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		name := strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(key))
		env = append(env, "ONCEMQ_"+name+"="+plainText(values[key]))
	}
	return env
}

func configFile(values map[string]any) string {
	top, table := "", "[broker]\n"
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if setting, ok := strings.CutPrefix(key, "broker."); ok {
			if strings.HasPrefix(setting, "max.connections.") { // TOML would redefine max.connections
				setting = toJSON(setting)
			}
			table += setting + " = " + toJSON(values[key]) + "\n"
		} else {
			top += key + " = " + toJSON(values[key]) + "\n"
		}
	}
	return top + table
}

// plainText formats a value for a flag or an environment variable.
func plainText(value any) string {
	return strings.NewReplacer(`"`, "", "[", "", "]", "").Replace(toJSON(value))
}

func (p *prober) writeFile(name, content string) {
	p.failed("write "+name, os.WriteFile(filepath.Join(p.dir, name), []byte(content), 0o600))
}
