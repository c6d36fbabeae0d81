// The commands that run in the browser.
import { withHTTP } from '@helia/http'
import { createVerifiedFetchWithHelia } from '@helia/verified-fetch'
import { webSockets } from '@libp2p/websockets'
import { createHeliaLight } from 'helia'
import { commands, sha256, start } from './commands.mjs'

globalThis.ready = start([webSockets()], []).then(helia => ({
  ...commands(helia),

  /** Loads a URL with a new client, so that nothing is cached. The client knows only these routers and gateways. */
  async verifiedFetch (url, routers, gateways) {
    const options = { delegatedRouters: routers, recursiveGateways: gateways, allowInsecure: true, allowLocal: true }
    const verifiedFetch = await createVerifiedFetchWithHelia(await withHTTP(createHeliaLight(), options).start())
    const response = await verifiedFetch(url, { allowInsecure: true, allowLocal: true })
    const body = await response.arrayBuffer()
    if (!response.ok) throw new Error(`${response.status}: ${new TextDecoder().decode(body)}`)
    return sha256([body])
  }
}))
