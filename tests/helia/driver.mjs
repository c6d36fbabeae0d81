// Runs Helia in Node.js, or in the browser whose path is the argument. Each line of input is a JSON array of a command
// and its arguments, and each line of output is an object with its result or its error.
import { createServer } from 'node:http'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'

async function inNode () {
  const { commands, start } = await import('./commands.mjs')
  const { tcp } = await import('@libp2p/tcp')
  const helia = await start([tcp()], ['/ip4/127.0.0.1/tcp/0'])
  const remotePins = async endpointUrl => {
    const { createRemotePins } = await import('@helia/remote-pinning')
    // The library's own multiaddr package is older than the one of the node's libp2p.
    const { multiaddr } = await import('@multiformats/multiaddr')
    const dial = addrs => helia.libp2p.dial(addrs.map(addr => multiaddr(addr.toString())))
    const libp2p = { getMultiaddrs: () => helia.libp2p.getMultiaddrs(), dial }
    return createRemotePins({ libp2p }, { endpointUrl, accessToken: 'unused', pollInterval: 100 })
  }
  const { CID } = await import('multiformats/cid')
  const all = {
    ...commands(helia),
    pinRemotely: async (url, cid, name) => Array.fromAsync((await remotePins(url)).add(CID.parse(cid), { name }), String),
    unpinRemotely: async (url, cid) => Array.fromAsync((await remotePins(url)).rm(CID.parse(cid)), String),
    remotePins: async url => Array.fromAsync((await remotePins(url)).ls(), pin => [pin.cid.toString(), pin.name])
  }
  return (command, args) => all[command](...args)
}

async function inBrowser (executablePath) {
  const { build } = await import('esbuild')
  const { launch } = await import('puppeteer-core')
  const entryPoints = [fileURLToPath(new URL('page.mjs', import.meta.url))]
  const bundle = await build({ entryPoints, bundle: true, write: false, format: 'esm', logLevel: 'error' })
  const server = createServer((request, response) => {
    const isScript = request.url === '/page.js'
    response.setHeader('Content-Type', isScript ? 'text/javascript' : 'text/html')
    response.end(isScript ? bundle.outputFiles[0].text : '<script type="module" src="page.js"></script>')
  })
  await new Promise(resolve => server.listen(0, '127.0.0.1', resolve))
  // The browser can reach only this machine, and it accepts the tests' self-signed certificate.
  const hosts = '--host-resolver-rules=MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'
  const args = ['--no-sandbox', '--no-proxy-server', '--ignore-certificate-errors', hosts]
  const page = await (await launch({ executablePath, args, pipe: true, timeout: 120_000 })).newPage()
  await page.goto(`http://127.0.0.1:${server.address().port}/`, { timeout: 120_000 })
  return (command, args) => page.evaluate(async (name, values) => (await globalThis.ready)[name](...values), command, args)
}

const run = await (process.argv[2] ? inBrowser(process.argv[2]) : inNode())
for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...args] = JSON.parse(line)
  try {
    console.log(JSON.stringify({ result: await run(command, args) }))
  } catch (error) {
    console.log(JSON.stringify({ error: String(error.stack ?? error) }))
  }
}
process.exit(0)
