// A double click is one action. The first click may change what is under the pointer: Pause turns into Resume, a dialog opens or closes,
// a row leaves its list. So the second one is dropped, wherever it lands.

const soon = 500, near = 10; // milliseconds and pixels; a touch screen may not count its taps
let first = null; // the latest click, if it was on a button or a link

function dropSecond(event) {
  const inPlace = first && event.detail > 0 && Math.hypot(event.clientX - first.clientX, event.clientY - first.clientY) < near;
  if (inPlace && (event.detail > 1 || event.timeStamp - first.timeStamp < soon)) {
    event.preventDefault();
    event.stopPropagation();
  } else if (event.type === "click") {
    first = event.target.closest("a, button") && event;
  }
}

export function ignoreDoubleClicks() {
  addEventListener("mousedown", dropSecond, true); // it would move the focus, or select a word
  addEventListener("click", dropSecond, true);
  addEventListener("keydown", (event) => {
    if (event.repeat && event.key === "Enter" && event.target.closest("button, input")) event.preventDefault();
  }, true);
}
