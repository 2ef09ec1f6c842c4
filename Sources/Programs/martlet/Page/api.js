// The master's API. Most of its reports are those that the commands print with --json.

// The read-only token is in the fragment of the URL that `martlet web` prints.
export function takeKey() {
  if (!/^#([0-9a-f]{1,16}-)?[0-9a-f]{64}$/.test(location.hash)) return;
  sessionStorage.setItem("key", location.hash.slice(1));
  history.replaceState(null, "", "#/");
}

export async function ask(what, argument) {
  const query = argument === undefined ? "" : "?" + encodeURIComponent(argument);
  const answer = await fetch("api/" + what + query, {
    headers: { authorization: "Bearer " + (sessionStorage.getItem("key") || "") },
  });
  if (answer.status === 401) throw new Locked();
  if (!answer.ok) throw new Error((await answer.text()).trim() || "the master did not answer");
  return answer.json();
}
export class Locked extends Error {}
