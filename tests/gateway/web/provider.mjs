// provider.mjs MODULE PORT REDIRECT PEOPLE: npm's oidc-provider on loopback, for one client.
// PEOPLE is a JSON file with the claims of each person, and is read for each request.

import { readFileSync } from "node:fs";

const [module, port, redirect, people] = process.argv.slice(2);
const { default: Provider } = await import(module);

new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id: "dfs", client_secret: "a secret", redirect_uris: [redirect], grant_types: ["authorization_code", "refresh_token"] }],
  claims: { openid: ["sub"], profile: ["preferred_username", "groups"], email: ["email", "email_verified"] },
  cookies: { keys: ["a key"] },
  findAccount(_, sub) {
    const claims = JSON.parse(readFileSync(people, "utf8"))[sub];
    return claims && { accountId: sub, claims: () => ({ sub, ...claims }) };
  },
}).listen(Number(port), "127.0.0.1");
