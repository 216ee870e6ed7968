package browser

import (
	"encoding/json"
	"fmt"
	"regexp"
	"time"
)

// Key is a character, or WebDriver's code for a special key.
type Key string

// The special keys.
const (
	Tab    Key = "\ue004"
	Enter  Key = "\ue007"
	Escape Key = "\ue00c"
	Space  Key = "\ue00d"
	End    Key = "\ue010"
	Home   Key = "\ue011"
	Left   Key = "\ue012"
	Up     Key = "\ue013"
	Right  Key = "\ue014"
	Down   Key = "\ue015"
)

// Open loads a page and waits for its load event.
func (b *Browser) Open(url string) {
	b.t.Helper()
	b.command("/url", object{"url": url}, nil)
}

// Reload loads the page again and waits for its load event.
func (b *Browser) Reload() {
	b.t.Helper()
	b.command("/refresh", object{}, nil)
}

// Back presses the Back button.
func (b *Browser) Back() {
	b.t.Helper()
	b.command("/back", object{}, nil)
}

// Cookie is a cookie that the browser has stored.
type Cookie struct {
	Name, Value, SameSite string
	HTTPOnly, Secure      bool
}

// Cookies returns the cookies for a URL, including those that scripts cannot read.
func (b *Browser) Cookies(url string) []Cookie {
	b.t.Helper()
	var found struct{ Cookies []Cookie }
	b.devTools("Network.getCookies", object{"urls": []string{url}}, &found)
	return found.Cookies
}

// ClearCookies removes the cookies of all sites.
func (b *Browser) ClearCookies() {
	b.t.Helper()
	b.devTools("Network.clearBrowserCookies", object{}, nil)
}

// Press presses and releases the keys one after another.
func (b *Browser) Press(keys ...Key) {
	b.t.Helper()
	var actions []object
	for _, key := range keys {
		actions = append(actions,
			object{"type": "keyDown", "value": key}, object{"type": "keyUp", "value": key})
	}
	keyboard := object{"type": "key", "id": "keyboard", "actions": actions}
	b.command("/actions", object{"actions": []object{keyboard}}, nil)
}

// Eval evaluates a JavaScript expression in the page and decodes its value, as JSON, into result,
// unless result is nil. If the value is a promise, Eval waits for it.
func (b *Browser) Eval(expression string, result any) {
	b.t.Helper()
	b.command("/execute/sync", object{"script": "return (" + expression + ")", "args": []any{}}, result)
}

// Await waits until a JavaScript expression is truthy, also in a document that replaces the current
// one. A failure includes the page's text.
func (b *Browser) Await(condition string) {
	b.t.Helper()
	b.await(condition, nil)
}

// navigated matches the driver's errors for a script whose document has been replaced.
var navigated = regexp.MustCompile(`document unloaded|aborted by navigation|script timeout|no such execution context`)

// await is Await, and decodes the truthy value into result, unless result is nil.
func (b *Browser) await(expression string, result any) {
	b.t.Helper()
	const poll = `new Promise((resolve) => {
		const deadline = %d;
		const check = () => {
			const value = (%s);
			if (value) resolve({value});
			else if (Date.now() > deadline) resolve({page: document.body.innerText});
			else setTimeout(check, 20);
		};
		check();
	})`
	limit := timeout * 2 / 3
	outcome := struct {
		Value any
		Page  *string
	}{Value: result}
	deadline := time.Now().Add(limit)
	script := object{"script": "return " + fmt.Sprintf(poll, deadline.UnixMilli(), expression), "args": []any{}}

	// A navigation ends the script, so the wait goes on in the next document.
	err := call("POST", b.session+"/execute/sync", script, &outcome)
	for err != nil && navigated.MatchString(err.Error()) && time.Now().Before(deadline) {
		err = call("POST", b.session+"/execute/sync", script, &outcome)
	}
	if err != nil {
		b.t.Fatalf("wait for %s: %v", expression, err)
	}
	if outcome.Page != nil {
		b.t.Fatalf("still false after %v: %s\npage:\n%s", limit, expression, *outcome.Page)
	}
}

// Texts returns the rendered text of each visible element that matches a CSS selector.
func (b *Browser) Texts(selector string) []string {
	b.t.Helper()
	var texts []string
	b.Eval(fmt.Sprintf(`[...document.querySelectorAll(%q)]
		.filter((e) => e.checkVisibility()).map((e) => e.innerText)`, selector), &texts)
	return texts
}

// Resize sets the size of the viewport in CSS pixels.
func (b *Browser) Resize(width, height int) {
	b.t.Helper()
	b.devTools("Emulation.setDeviceMetricsOverride",
		object{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false}, nil)
}

// EmulateMedia sets a CSS media feature, such as prefers-color-scheme, and resets all others.
func (b *Browser) EmulateMedia(feature, value string) {
	b.t.Helper()
	features := []object{{"name": feature, "value": value}}
	b.devTools("Emulation.setEmulatedMedia", object{"features": features}, nil)
}

// FreezeAnimations stops the clock of the page's animations, so that a new one stays at its start.
func (b *Browser) FreezeAnimations() {
	b.t.Helper()
	b.devTools("Animation.setPlaybackRate", object{"playbackRate": 0}, nil)
}

// Screenshot returns the viewport as a PNG image.
func (b *Browser) Screenshot() []byte {
	b.t.Helper()
	var image struct{ Data []byte }
	b.devTools("Page.captureScreenshot", object{"format": "png"}, &image)
	return image.Data
}

// ConsoleErrors returns the console's errors and warnings since the previous call. They include
// uncaught exceptions, failed requests and violations of the Content Security Policy.
func (b *Browser) ConsoleErrors() []string {
	b.t.Helper()
	return b.log("browser")
}

// Requests returns the URLs that the tab has requested since the previous call.
func (b *Browser) Requests() []string {
	b.t.Helper()
	var urls []string
	for _, line := range b.log("performance") {
		var event struct {
			Message struct {
				Method string
				Params struct{ Request struct{ URL string } }
			}
		}
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			b.t.Fatalf("decode performance log: %v", err)
		}
		if event.Message.Method == "Network.requestWillBeSent" {
			urls = append(urls, event.Message.Params.Request.URL)
		}
	}
	return urls
}

// log returns and clears the messages of one of the driver's logs.
func (b *Browser) log(name string) []string {
	b.t.Helper()
	var entries []struct{ Message string }
	b.command("/se/log", object{"type": name}, &entries)
	var messages []string
	for _, entry := range entries {
		messages = append(messages, entry.Message)
	}
	return messages
}
