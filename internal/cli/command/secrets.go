package command

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// errorMessage formats the error of cmd so that it quotes no secret from the command line args or
// from the environment. Every command's error passes through here, so a command need not know which
// of its arguments are secret.
func errorMessage(cmd *cobra.Command, args []string, err error) string {
	text := escape.Error(err)
	for i := range args {
		owner, words := splitSecret(cmd, args, i)

		// A usage error may quote any part of a word, such as one letter of -words, unless it is the
		// error about the secret's own setting or flag.
		if len(words) > 0 && exitCode(err) == exitUsage && !strings.Contains(text, owner) {
			return "invalid arguments after the value of " + owner + "; they are not shown, because they may be part of a secret: " +
				"quote a value that contains spaces"
		}
		for _, word := range words {
			text = hideWord(text, escape.Message(word))
		}
	}

	inputs := slices.Clone(args)
	for _, variable := range os.Environ() {
		if strings.HasPrefix(variable, "ONCEMQ_") {
			inputs = append(inputs, variable)
		}
	}
	for _, argument := range args {
		if password := passwordParameter.FindString(argument); password != "" {
			inputs = append(inputs, password)
		}
	}
	return secret.RedactText(text, inputs)
}

// passwordParameter matches the rest of a PostgreSQL connection string, such as "host=db
// password=x", from its password on.
var passwordParameter = regexp.MustCompile(`(?is)password\s*=.*`)

// hideWord replaces word in text, except within a longer word.
func hideWord(text, word string) string {
	pattern, err := regexp.Compile(`(^|[^\w-])` + regexp.QuoteMeta(word) + `($|\W)`)
	if err != nil || word == "" {
		return text
	}
	return pattern.ReplaceAllString(text, "${1}"+secret.Hidden+"${2}")
}

// splitSecret returns the arguments that may be the rest of a secret which begins in args[i], and
// which the shell has split because it was not quoted. They reach up to the next flag that cmd
// knows. owner is the setting or flag that has the secret.
func splitSecret(cmd *cobra.Command, args []string, i int) (owner string, words []string) {
	words = args[i+1:]
	if end := slices.IndexFunc(words, func(word string) bool { return flagNamed(cmd, word) != nil }); end >= 0 {
		words = words[:end]
	}
	if name := secret.Assigned(args[i]); name != "" {
		return name, words
	}

	// The value of a flag follows it in the same argument or in the next one.
	name, value, _ := strings.Cut(args[i], "=")
	flag := flagNamed(cmd, name)
	if flag == nil && i > 0 {
		flag, value = flagNamed(cmd, args[i-1]), args[i]
	}
	if flag == nil || flag.NoOptDefVal != "" || value == "" {
		return "", nil
	}

	hasHost := slices.ContainsFunc(words, func(word string) bool { return strings.Contains(word, "@") })
	placeholder, _ := pflag.UnquoteUsage(flag)
	isURL := placeholder == "URL" || strings.HasSuffix(placeholder, "=VALUE") && strings.ContainsAny(value, ":/")
	endsInUserInfo := isURL && hasHost // USER:PASS WORD@HOST
	endsInQuery := isURL && strings.Contains(value, "?")
	if endsInUserInfo || endsInQuery || isPasswordInPlaceOfFile(flag, value) {
		return "--" + flag.Name, words
	}
	return "", nil
}

// flagNamed returns the flag of cmd that an argument such as --name, --name=VALUE or -n names, or nil.
func flagNamed(cmd *cobra.Command, argument string) *pflag.Flag {
	if long, ok := strings.CutPrefix(argument, "--"); ok {
		name, _, _ := strings.Cut(long, "=")
		return cmd.Flags().Lookup(name)
	}
	if short, ok := strings.CutPrefix(argument, "-"); ok && len(short) == 1 {
		return cmd.Flags().ShorthandLookup(short)
	}
	return nil
}

// mayBeSecret reports whether a value of a flag must not be printed.
func mayBeSecret(flag *pflag.Flag, value string) bool {
	if placeholder, _ := pflag.UnquoteUsage(flag); placeholder == "URL" {
		return secret.HideInLocation(value) != value || passwordParameter.MatchString(value)
	}
	return isPasswordInPlaceOfFile(flag, value) || secret.HideInURL(value) != value
}

// isPasswordInPlaceOfFile reports whether a flag that takes a password's file may have been given
// the password itself.
func isPasswordInPlaceOfFile(flag *pflag.Flag, value string) bool {
	path, _ := cmdutil.ExpandHome(value) // "" after an error, which names no file
	return strings.HasSuffix(flag.Name, "password-file") && value != "-" && !cmdutil.Exists(path)
}
