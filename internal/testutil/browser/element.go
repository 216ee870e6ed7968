package browser

import (
	"encoding/json"
	"fmt"
	"runtime"
)

// Literal returns a Go value as a JavaScript literal, for use in an expression.
func Literal(value any) string {
	encoded, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(encoded)
}

// find waits for an element that matches a CSS selector and contains text, and returns the
// WebDriver path of the first.
func (b *Browser) find(selector, text string) string {
	b.t.Helper()
	var element struct {
		ID string `json:"element-6066-11e4-a52e-4f735466cecf"`
	}
	b.await(firstMatch(selector, text), &element)
	return "/element/" + element.ID
}

// firstMatch returns an expression for the element that find waits for.
func firstMatch(selector, text string) string {
	// An option of a closed select has no box of its own.
	return fmt.Sprintf(`[...document.querySelectorAll(%s)]
		.find((e) => (e.closest("select") ?? e).checkVisibility() && e.textContent.includes(%s))`,
		Literal(selector), Literal(text))
}

// Click waits for a visible element that matches a CSS selector and contains text, which may be
// empty. It scrolls to the first and clicks it with the mouse. A click on an option selects it.
func (b *Browser) Click(selector, text string) {
	b.t.Helper()
	if b.keyboard {
		b.tabTo(selector, text)
		b.activate(selector, text)
		return
	}
	b.command(b.find(selector, text)+"/click", object{}, nil)
}

// Fill waits for a visible field that matches a CSS selector, and types text over its content. The
// field keeps the focus.
func (b *Browser) Fill(selector, text string) {
	b.t.Helper()
	if b.keyboard {
		b.tabTo(selector, "")
	}
	field := b.find(selector, "")
	var hasText bool
	b.Eval(fmt.Sprintf(`((e) => (e.focus(), e.select(), e.selectionEnd > 0))(document.querySelector(%s))`, Literal(selector)), &hasText)

	// The driver moves the cursor to the end if the window lacks the focus, as it can after Tab has
	// passed the last control. So the same command selects the text again.
	if hasText {
		text = selectAllKeys() + text
	}
	b.command(field+"/value", object{"text": text}, nil)
}

// selectAllKeys returns WebDriver's codes for Ctrl-A, or for Command-A on macOS.
func selectAllKeys() string {
	const control, command, release = "\ue009", "\ue03d", "\ue000"
	if runtime.GOOS == "darwin" {
		return command + "a" + release
	}
	return control + "a" + release
}
