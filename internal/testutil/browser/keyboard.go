package browser

import (
	"fmt"
	"slices"
)

// tabsMax limits how often tabTo presses Tab, and tabsAtOnce is how many presses share a command.
const tabsMax, tabsAtOnce = 480, 12

// UseKeyboard makes Click and Fill reach their target with Tab, and use only keys on it. They then
// fail the test for an element that Tab does not reach.
func (b *Browser) UseKeyboard() { b.keyboard = true }

// tabTo presses Tab until the element that find returns has the focus. For an option, that is its
// select, and for a label, its control. A radio button is reached through its group.
func (b *Browser) tabTo(selector, text string) {
	b.t.Helper()
	b.find(selector, text)
	// The listener ignores the presses that follow the arrival. It looks the target up each time,
	// because the page may replace it.
	b.Eval(fmt.Sprintf(`(() => {
		const arrived = () => {
			const found = %s, e = found?.closest("select") ?? found?.control ?? found, active = document.activeElement;
			return e === active || e?.type === "radio" && active.type === "radio" && e.name === active.name;
		};
		const hold = (event) => event.key === "Tab" && arrived() && (event.preventDefault(), event.stopPropagation());
		addEventListener("keydown", hold, true);
		window.hasArrived = () => arrived() && !removeEventListener("keydown", hold, true);
	})()`, firstMatch(selector, text)), nil)
	for pressed := 0; !b.holds("hasArrived()"); pressed += tabsAtOnce {
		if pressed == tabsMax {
			b.t.Fatalf("Tab does not reach %s with the text %q", selector, text)
		}
		b.Press(slices.Repeat([]Key{Tab}, tabsAtOnce)...)
	}
}

func (b *Browser) holds(condition string) (result bool) {
	b.t.Helper()
	b.Eval("Boolean("+condition+")", &result)
	return result
}

// activate presses the keys that stand for a click on the focused element.
func (b *Browser) activate(selector, text string) {
	b.t.Helper()
	var keys []Key
	b.Eval(fmt.Sprintf(`((found, active, [enter, space, up, down]) => {
		if (active.matches("select")) {
			// Each step is a change, so the shortest way is taken.
			const steps = (found.index ?? active.selectedIndex) - active.selectedIndex;
			return Array(Math.abs(steps)).fill(steps < 0 ? up : down);
		}
		if (active.type === "radio") {
			const group = [...document.getElementsByName(active.name)];
			const steps = (group.indexOf(found.control ?? found) - group.indexOf(active) + group.length) %% group.length;
			return [...Array(steps).fill(down), space];
		}
		return [active.type === "checkbox" ? space : enter];
	})(%s, document.activeElement, %s)`, firstMatch(selector, text), Literal([]Key{Enter, Space, Up, Down})), &keys)
	if len(keys) > 0 {
		b.Press(keys...)
	}
}
