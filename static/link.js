// Posts the secret of a one-time link, which follows the "#" so that no server logs it, and takes it out of the address.
function openLink() {
  if (!location.hash.startsWith("#fwl_")) return;
  const form = document.getElementById("open-link");
  form.elements.secret.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  form.submit();
}
addEventListener("hashchange", openLink);
openLink();
