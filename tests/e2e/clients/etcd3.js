// Scenarios taken from the README and the documentation of the Node client etcd3:
//     node etcd3.js PREFIX URL...
// Prints one line of JSON per scenario: its name, and its error or null. NODE_PATH must lead to the package.
'use strict';
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { Etcd3, EtcdLeaseInvalidError } = require('etcd3');

const texts = (found) => found.map((pair) => [pair.key.toString(), pair.value.toString()]);

const stories = {
  async keys(client) {
    await client.put('foo').value('bar');
    assert.equal(await client.get('foo').string(), 'bar');
    await client.put('fizz').value('buzz');
    await client.put('other').value(7);
    assert.deepEqual((await client.getAll().prefix('f').keys()).sort(), ['fizz', 'foo']);
    assert.deepEqual(await client.getAll().prefix('f').strings(), { fizz: 'buzz', foo: 'bar' });
    assert.deepEqual(await client.getAll().sort('Mod', 'Descend').limit(2).keys(), ['other', 'fizz']);
    assert.equal(await client.get('other').number(), 7);
    assert.equal(await client.getAll().count(), 3);
    assert.equal((await client.delete().prefix('f')).deleted, '2');
    assert.equal(await client.get('foo').string(), null);
  },

  async transactions(client) {
    const create = (value) =>
      client.if('key', 'Create', '==', 0).then(client.put('key').value(value)).else(client.get('key')).commit();
    assert.equal((await create('first')).succeeded, true);
    const second = await create('second');
    assert.equal(second.succeeded, false);
    assert.equal(second.responses[0].response_range.kvs[0].value.toString(), 'first');

    await client.put('counter').value(0);
    const add = () =>
      client.stm({ retries: 100 }).transact(async (tx) => {
        await tx.put('counter').value((await tx.get('counter').number()) + 1);
      });
    await Promise.all(Array.from({ length: 8 }, add));
    assert.equal(await client.get('counter').number(), 8);
  },

  async leases(client) {
    const lease = client.lease(2);
    await lease.put('host').value('here');
    for (let times = 0; times < 4; times += 1) await once(lease, 'keepaliveSucceeded'); // longer than its time to live
    assert.equal(await client.get('host').string(), 'here');
    assert.equal((await lease.keepaliveOnce()).TTL, '2');
    await lease.revoke();
    assert.equal(await client.get('host').string(), null);

    const lost = client.lease(60);
    const id = await lost.grant();
    await client.leaseClient.leaseRevoke({ ID: id });
    const said = once(lost, 'lost');
    await assert.rejects(lost.keepaliveOnce(), EtcdLeaseInvalidError);
    assert((await said)[0] instanceof EtcdLeaseInvalidError);
  },

  async locks(client) {
    const inside = [];
    const done = [];
    const turn = async (number) => {
      for (;;) {
        const lock = client.lock('resource').ttl(30);
        try {
          await lock.acquire();
        } catch (error) {
          assert.equal(error.constructor.name, 'EtcdLockFailedError');
          continue; // it tries once; waiting for a lock is left to its users
        }
        inside.push(number);
        await client.get('anything');
        assert.deepEqual(inside, [number]);
        inside.pop();
        await lock.release();
        return done.push(number);
      }
    };
    await Promise.all([1, 2, 3, 4].map(turn));
    assert.deepEqual(done.sort(), [1, 2, 3, 4]);
  },

  async elections(client) {
    const election = client.election('singleton', 5);
    const observer = await election.observe();
    const first = election.campaign('first');
    await once(first, 'elected');
    if (observer.leader() !== 'first') await once(observer, 'change');
    assert.equal(observer.leader(), 'first');
    await first.proclaim('still first');
    while (observer.leader() !== 'still first') await once(observer, 'change');

    const second = client.election('singleton', 5).campaign('second');
    const elected = once(second, 'elected');
    await first.resign();
    await elected;
    while (observer.leader() !== 'second') await once(observer, 'change');
    assert.equal(await election.leader(), 'second');
    await second.resign();
    await observer.cancel();
  },

  async watches(client) {
    const seen = [];
    const watcher = await client.watch().prefix('job/').withPreviousKV().create();
    const ended = new Promise((resolve) => {
      watcher.on('put', (pair, before) => seen.push(['put', ...texts([pair])[0], before && before.value.toString()]));
      watcher.on('delete', (pair, before) => {
        seen.push(['delete', pair.key.toString(), before.value.toString()]);
        resolve();
      });
    });
    await client.put('job/1').value('a');
    await client.put('elsewhere').value('x');
    const { header } = await client.put('job/1').value('b');
    await client.delete().key('job/1');
    await ended;
    const wanted = [['put', 'job/1', 'a', null], ['put', 'job/1', 'b', 'a'], ['delete', 'job/1', 'b']];
    assert.deepEqual(seen.map((each) => each.map((value) => value ?? null)), wanted);
    await watcher.cancel();

    const later = await client.watch().prefix('job/').startRevision(header.revision).create();
    const events = [];
    while (events.length < 2) events.push(...(await once(later, 'data'))[0].events.map((event) => event.type));
    assert.deepEqual(events, ['Put', 'Delete']);
    await later.cancel();
  },

  async cluster(client, urls) {
    const { members } = await client.cluster.memberList({});
    assert.deepEqual(members.flatMap((member) => member.clientURLs).sort(), [...urls].sort());
    const status = await client.maintenance.status();
    assert(members.some((member) => member.ID === status.leader));
    assert.match(status.version, /^3\.5\./);
  },
};

async function tell(story, prefix, urls) {
  const client = new Etcd3({ hosts: urls });
  const own = client.namespace(`${prefix}${story}/`);
  own.cluster = client.cluster;
  own.maintenance = client.maintenance;
  const wrong = await stories[story](own, urls).then(() => null, (error) => String(error.stack ?? error));
  client.close();
  process.stdout.write(`${JSON.stringify([story, wrong])}\n`);
}

// A timer of etcd3 can outlive the lease that it belonged to, and node would wait for it.
const [prefix, ...urls] = process.argv.slice(2);
Promise.all(Object.keys(stories).map((story) => tell(story, prefix, urls))).then(() => process.exit());
