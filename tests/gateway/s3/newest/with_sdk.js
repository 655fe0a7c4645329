// Everyday calls of Amazon's SDK. The arguments are a bucket and a file; the rest is in the environment.
import assert from "node:assert/strict";
import { createReadStream, readFileSync } from "node:fs";
import { GetObjectCommand, S3 } from "@aws-sdk/client-s3";
import { Upload } from "@aws-sdk/lib-storage";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";

const [Bucket, path] = process.argv.slice(2);
const client = new S3({ forcePathStyle: true });
await client.putObject({ Bucket, Key: "small", Body: "small" });
await client.putObject({ Bucket, Key: "stream", Body: createReadStream(path) });
await new Upload({ client, params: { Bucket, Key: "parts", Body: createReadStream(path) } }).done();
await client.copyObject({ Bucket, Key: "copy", CopySource: `${Bucket}/parts` });
for (const Key of ["stream", "copy"]) {
  const { Body } = await client.getObject({ Bucket, Key });
  assert(readFileSync(path).equals(await Body.transformToByteArray()), Key);
}
const url = await getSignedUrl(client, new GetObjectCommand({ Bucket, Key: "small" }));
assert.equal(await (await fetch(url)).text(), "small");
const { Contents } = await client.listObjectsV2({ Bucket });
const { Deleted } = await client.deleteObjects({ Bucket, Delete: { Objects: Contents.map(({ Key }) => ({ Key })) } });
assert.equal(Deleted.length, 4);
