// The form that marks a review's entries: keeps the rows' boxes and the boxes for many entries in step, and counts them.
// The form works without this script, because each box sends the numbers of its own entries.
"use strict";

{
  const entriesOf = (box) => box.value.split(",");
  const boxesOf = (form) => [...form.querySelectorAll("input[name=entry]")];
  const selectedIn = (form) => new Set(boxesOf(form).flatMap((box) => (box.checked ? entriesOf(box) : [])));

  const showCount = (form) => {
    const label = form?.querySelector("#selected");
    if (!label) return;
    const { size } = selectedIn(form);
    label.textContent = `${size || "None"} selected`;
    for (const button of form.querySelectorAll("button[name=mark]")) button.disabled = size === 0;
  };

  document.addEventListener("change", ({ target }) => {
    if (!target.matches("#marks input[name=entry]")) return;
    const chosen = selectedIn(target.form);
    if (!target.checked) for (const entry of entriesOf(target)) chosen.delete(entry);
    for (const box of boxesOf(target.form)) box.checked = entriesOf(box).every((entry) => chosen.has(entry));
    showCount(target.form);
  });

  document.addEventListener("fencewatch:page", () => showCount(document.getElementById("marks")));
}
