// Prints the content at a URL, which Helia's verified-fetch finds with one router and no gateways.
// Arguments: the folder of the package, the router, the URL.
import { pathToFileURL } from "node:url";

const [folder, router, url] = process.argv.slice(2);
const { createVerifiedFetch } = await import(pathToFileURL(`${folder}/dist/src/index.js`).href);
const verifiedFetch = await createVerifiedFetch({ routers: [router], gateways: [], allowInsecure: true, allowLocal: true });
const response = await verifiedFetch(url, { signal: AbortSignal.timeout(60_000) });
if (!response.ok) throw new Error(`${response.status}: ${await response.text()}`);
process.stdout.write(Buffer.from(await response.arrayBuffer()), () => process.exit(0));
